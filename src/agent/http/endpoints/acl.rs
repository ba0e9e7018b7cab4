//! `/v1/acl/`, `/v1/agent/token/` and `/v1/internal/acl/authorize`.

use super::rows::unexpected_response;
use super::{MAX_JSON_BODY, RequestContext};
use crate::http::authorize;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::{AclRoute, Verb};
use crate::http::{Backend, QueryAnswer};
use crate::wire::Refusal;
use hyper::StatusCode;
use muster_acl::{Denial, Permission, PolicyTemplate};
use muster_api::ApiError;
use muster_api::acl::{self, AclShape, AuthShape, DISABLED, Explanation, SentToken, TemplateShape};
use muster_api::limit::BodyLimit;
use muster_config::AgentTokenKind;
use muster_model::{AclId, Requester, Secret, quote};
use muster_query::{AclQuery, AuthQuery, Query, Rows, TokenDetail};
use muster_route::response_budget::ResultTooLarge;
use muster_runtime::{Runtime, RuntimeRng};
use muster_state::acl::{
    AclCommand, AclLink, AclPolicy, AclRow, AclWrite, AuthCommand, AuthRow, TokenIds,
};
use muster_state::{Command, Reply};
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Applies to a row or a login.
const MAX_BODY: BodyLimit = BodyLimit::fixed(512 * 1_024);
/// The filters of the token list that can be combined.
const TOKEN_FILTERS: [&str; 3] = ["policy", "role", "servicename"];

pub(super) async fn answer<R: Runtime, B: Backend>(
    route: AclRoute,
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    if !call.backend.acl().enabled {
        return Err(ApiError::new(401, DISABLED));
    }
    call.check_namespace()?;
    let is_row = matches!(
        route,
        AclRoute::Token
            | AclRoute::Policy
            | AclRoute::Role
            | AclRoute::AuthMethod
            | AclRoute::BindingRule
    );
    let limit = if is_row || route == AclRoute::Login {
        MAX_BODY
    } else {
        MAX_JSON_BODY
    };
    let (body, name) = (call.body::<R>(body, limit).await?, call.name());
    match (route, call.verb) {
        (AclRoute::Bootstrap, _) => {
            let ids = token_ids::<R>(&SentToken {
                secret: acl::parse_bootstrap(&body)?,
                ..SentToken::default()
            })?;
            change(call, AclCommand::Bootstrap { ids, reset: None }).await
        }
        (_, Verb::Get) if is_row => one(call, row_query(route, &name, call)?).await,
        (AclRoute::Token, Verb::Put) if !name.is_empty() && !name.ends_with("/clone") => {
            update_token(call, &name, &body).await
        }
        (
            AclRoute::Token
            | AclRoute::Policy
            | AclRoute::Role
            | AclRoute::AuthMethod
            | AclRoute::BindingRule,
            _,
        ) => change(call, command::<R>(route, call.verb, &name, &body)?).await,
        (AclRoute::Tokens, _)
            if call.params.value("authmethod").is_some()
                && TOKEN_FILTERS
                    .iter()
                    .any(|by| call.params.value(by).is_some()) =>
        {
            Err(ApiError::internal(
                "can only filter by one of authmethod and the others: policy, role, servicename",
            ))
        }
        (AclRoute::Tokens, _) => list::<R, B>(call, AclQuery::Auth(AuthQuery::Tokens)).await,
        (AclRoute::AuthMethods, _) => list::<R, B>(call, AclQuery::Auth(AuthQuery::Methods)).await,
        (AclRoute::BindingRules, _) => list::<R, B>(call, AclQuery::Auth(AuthQuery::Rules)).await,
        (AclRoute::Policies, _) => list::<R, B>(call, AclQuery::Policies).await,
        (AclRoute::Roles, _) => list::<R, B>(call, AclQuery::Roles).await,
        (AclRoute::Why, _) => why::<R, B>(call).await,
        (AclRoute::Authorize, _) => {
            let rights = call.rights().await?;
            Ok(reply::json(
                call.layout,
                &acl::parse_questions(&body, |permission, name| rights.allows(permission, name))?,
            ))
        }
        (AclRoute::AgentToken, _) => {
            let kind = AgentTokenKind::parse(&name)
                .ok_or_else(|| ApiError::new(404, format!("Token {} is unknown", quote(&name))))?;
            let secret = acl::parse_agent_token(&body)?;
            if kind == AgentTokenKind::Recovery && secret.as_ref() == Some(Secret::anonymous()) {
                return Err(bad_request(
                    "the recovery token cannot have the secret \"anonymous\", which everybody has",
                ));
            }
            call.backend.set_agent_token(kind, secret).await?;
            Ok(reply::empty(StatusCode::OK))
        }
        (AclRoute::Templates, _) => Ok(reply::json(
            call.layout,
            &BTreeMap::from(
                PolicyTemplate::ALL
                    .map(|template| (template.name(), TemplateShape::from(template))),
            ),
        )),
        (AclRoute::Template, Verb::Get) => Ok(reply::json(
            call.layout,
            &TemplateShape::from(PolicyTemplate::parse(&name).map_err(bad_request)?),
        )),
        (AclRoute::Template, _) => Ok(reply::json(
            call.layout,
            &AclShape::Whole(&preview(&name, &body)?),
        )),
        (AclRoute::Replication, _) => Ok(reply::json(
            call.layout,
            &call.backend.acl_replication(call.dc()).await?.to_json(),
        )),
        (AclRoute::Login, _) => {
            change(
                call,
                AclCommand::Auth(AuthCommand::Login(acl::parse_login(&body)?)),
            )
            .await
        }
        (AclRoute::Logout, _) => {
            change(
                call,
                AclCommand::Auth(AuthCommand::Logout(own_secret(call.requester)?)),
            )
            .await
        }
    }
}

fn bad_request(why: impl std::fmt::Display) -> ApiError {
    ApiError::bad_request(format!("Bad request: {why}"))
}

fn draw_id<R: Runtime>() -> AclId {
    AclId::from_random(RuntimeRng::<R>::new().random())
}

/// The IDs that the client chose, and new ones for the rest.
fn token_ids<R: Runtime>(sent: &SentToken) -> Result<TokenIds, ApiError> {
    let accessor = sent.chosen_accessor()?.unwrap_or_else(draw_id::<R>);
    Ok(TokenIds {
        accessor,
        secret: sent
            .secret
            .clone()
            .unwrap_or_else(|| Secret::new(&draw_id::<R>().to_string())),
    })
}

/// Parses the ID in a path. The error does not quote it, because people put secrets here by mistake.
fn path_id(kind: &str, text: &str) -> Result<AclId, ApiError> {
    if text.is_empty() {
        return Err(bad_request(format!("Missing {kind} ID")));
    }
    let rule = || {
        ApiError::internal(format!(
            "failed acl {kind} lookup: UUID must be 36 characters, such as adf4238a-882b-9ddc-4a9d-5b6758e4159e"
        ))
    };
    AclId::parse(text).map_err(|_| rule())
}

/// What is not an ID names no rule, so it is not found and its deletion succeeds.
fn rule_id(text: &str) -> AclId {
    AclId::parse(text).unwrap_or(AclId::from_u128(0))
}

fn own_secret(requester: &Requester) -> Result<Secret, Denial> {
    if let Requester::Token(secret) = requester {
        Ok(secret.clone())
    } else {
        Err(Denial::NotFound)
    }
}

fn row_query<B>(
    route: AclRoute,
    name: &str,
    call: &RequestContext<'_, B>,
) -> Result<AclQuery, ApiError> {
    let is_expanded = call.params.switch("expanded");
    let detail = if is_expanded {
        TokenDetail::Expanded
    } else {
        TokenDetail::Plain
    };
    let link = |kind| match name.strip_prefix("name/") {
        Some("") => Err(bad_request(format!("Missing {kind} Name"))),
        // Consul's Go client escapes a name twice. Only `/` needs escaping, and no name has a `%`.
        Some(name) => Ok(AclLink {
            id: None,
            name: name.replace("%2F", "/").replace("%2f", "/"),
        }),
        None => path_id(kind, name).map(AclLink::from),
    };
    Ok(match route {
        AclRoute::Policy => AclQuery::Policy(link("policy")?),
        AclRoute::Role => AclQuery::Role(link("role")?),
        AclRoute::AuthMethod => AclQuery::Auth(AuthQuery::Method(name.to_owned())),
        AclRoute::BindingRule => AclQuery::Auth(AuthQuery::Rule(rule_id(name))),
        _ if name == "self" => {
            AclQuery::Auth(AuthQuery::TokenOf(own_secret(call.requester)?, detail))
        }
        _ => AclQuery::Auth(AuthQuery::Token(path_id("token", name)?, detail)),
    })
}

fn command<R: Runtime>(
    route: AclRoute,
    verb: Verb,
    name: &str,
    body: &[u8],
) -> Result<AclCommand, ApiError> {
    let target = |kind: &str, sent_id: &str| match (name, sent_id) {
        ("", "") => Ok(AclWrite::Create(draw_id::<R>())),
        ("", _) => Err(bad_request(format!(
            "Cannot specify the ID when creating a new {}",
            kind.to_lowercase()
        ))),
        _ if !sent_id.is_empty() && sent_id != name => Err(bad_request(format!(
            "{kind} ID in URL and payload do not match"
        ))),
        _ => path_id(&kind.to_lowercase(), name).map(AclWrite::Update),
    };
    match (route, verb) {
        (AclRoute::AuthMethod, Verb::Delete) => {
            Ok(AclCommand::Auth(AuthCommand::DeleteMethod(name.to_owned())))
        }
        (AclRoute::BindingRule, Verb::Delete) => {
            Ok(AclCommand::Auth(AuthCommand::DeleteRule(rule_id(name))))
        }
        (AclRoute::AuthMethod, _) => {
            let mut spec = acl::parse_auth_method(body)?;
            if spec.name.is_empty() {
                name.clone_into(&mut spec.name);
            } else if !name.is_empty() && !name.eq_ignore_ascii_case(&spec.name) {
                return Err(bad_request(
                    "AuthMethod Name in URL and payload do not match",
                ));
            }
            Ok(AclCommand::Auth(AuthCommand::SetMethod(spec)))
        }
        (AclRoute::BindingRule, _) => {
            let (id, spec) = acl::parse_binding_rule(body)?;
            Ok(AclCommand::Auth(AuthCommand::SetRule(
                target("Binding rule", &id)?,
                spec,
            )))
        }
        (AclRoute::Policy, Verb::Delete) => path_id("policy", name).map(AclCommand::DeletePolicy),
        (AclRoute::Role, Verb::Delete) => path_id("role", name).map(AclCommand::DeleteRole),
        (_, Verb::Delete) => path_id("token", name).map(AclCommand::DeleteToken),
        (AclRoute::Policy, _) => acl::parse_policy(body)
            .and_then(|(id, spec)| Ok(AclCommand::SetPolicy(target("Policy", &id)?, spec))),
        (AclRoute::Role, _) => acl::parse_role(body)
            .and_then(|(id, spec)| Ok(AclCommand::SetRole(target("Role", &id)?, spec))),
        _ => token_command::<R>(name, body),
    }
}

fn token_command<R: Runtime>(name: &str, body: &[u8]) -> Result<AclCommand, ApiError> {
    if let Some(original) = name.strip_suffix("/clone") {
        let description = if body.is_empty() {
            String::new()
        } else {
            acl::parse_token(body)?.spec.description
        };
        return Ok(AclCommand::CloneToken {
            original: path_id("token", original)?,
            ids: token_ids::<R>(&SentToken::default())?,
            description,
        });
    }
    let sent = acl::parse_token(body)?;
    Ok(AclCommand::CreateToken {
        ids: token_ids::<R>(&sent)?,
        spec: sent.spec,
        ttl: sent.ttl,
    })
}

async fn update_token<B: Backend>(
    call: &RequestContext<'_, B>,
    name: &str,
    body: &[u8],
) -> Result<HttpReply, ApiError> {
    let (sent, method) = acl::parse_token_update(body)?;
    if !sent.accessor.is_empty() && !sent.accessor.eq_ignore_ascii_case(name) {
        return Err(bad_request(
            "Token Accessor ID in URL and payload do not match",
        ));
    }
    let accessor = path_id("token", name)?;
    if sent.ttl.is_some() {
        return Err(ApiError::internal(format!(
            "Cannot change expiration time of {accessor}"
        )));
    }
    let method = Some(method).filter(|name| !name.is_empty());
    // A token's auth method never changes, so this check need not be atomic with the write.
    if let Some(sent) = &method
        && let [AuthRow::Acl(_, stored)] = &read(
            call,
            AclQuery::Auth(AuthQuery::Token(accessor, TokenDetail::Plain)),
        )
        .await?
        .0[..]
        && *stored != method
    {
        return Err(ApiError::internal(format!(
            "Cannot change AuthMethod of {accessor} to {}",
            quote(sent)
        )));
    }
    let command = Command::Acl(AclCommand::UpdateToken {
        accessor,
        secret: sent.secret,
        spec: sent.spec,
    });
    match call.write(command, call.dc()).await?.1 {
        Reply::Acl(row) => Ok(reply::json(
            call.layout,
            &AuthShape::Whole(&AuthRow::Acl(row, method)),
        )),
        other => Err(other
            .settled()
            .map_or_else(ApiError::rejected, |_| unexpected_response())),
    }
}

async fn change<B: Backend>(
    call: &RequestContext<'_, B>,
    command: AclCommand,
) -> Result<HttpReply, ApiError> {
    let is_bootstrap = matches!(command, AclCommand::Bootstrap { .. });
    // These ignore the request's token, which may be the very one being created, or one that has expired.
    let is_open = is_bootstrap || matches!(command, AclCommand::Auth(AuthCommand::Login(_)));
    let requester = if is_open {
        &Requester::Anonymous
    } else {
        call.requester
    };
    match call
        .write_as(requester, Command::Acl(command), call.dc())
        .await?
        .1
    {
        Reply::Acl(row) if is_bootstrap => Ok(reply::json(call.layout, &AclShape::Bootstrap(&row))),
        Reply::Acl(row) => Ok(reply::json(call.layout, &AclShape::Whole(&row))),
        Reply::Auth(row) => Ok(reply::json(call.layout, &AuthShape::Whole(&row))),
        other => Ok(reply::json(
            call.layout,
            &other.settled().map_err(ApiError::rejected)?,
        )),
    }
}

async fn read<B: Backend>(
    call: &RequestContext<'_, B>,
    query: AclQuery,
) -> Result<(Vec<AuthRow>, QueryAnswer), ApiError> {
    let mut answered = call.read(Query::Acl(query), call.read_options()?).await?;
    match std::mem::replace(&mut *answered.answer.rows, Rows::Absent) {
        Rows::Auth(rows) => Ok((rows, answered)),
        Rows::Acl(rows) => Ok((
            rows.into_iter()
                .map(|row| AuthRow::Acl(row, None))
                .collect(),
            answered,
        )),
        _ => Err(unexpected_response()),
    }
}

/// The part of the budget for responses that a token's policies and roles may take.
const EXPANDED_TOKEN_SHARE: usize = 8;

async fn one<B: Backend>(
    call: &RequestContext<'_, B>,
    query: AclQuery,
) -> Result<HttpReply, ApiError> {
    let (mut rows, answered) = read(call, query.clone()).await?;
    // A caller may act with the agent's default token, but does not hold it.
    if matches!(query, AclQuery::Auth(AuthQuery::TokenOf(..)))
        && authorize::token(call.params, call.headers).is_none_or(str::is_empty)
        && let Some(AuthRow::Acl(AclRow::Token(own), _)) = rows.first_mut()
    {
        Arc::make_mut(own).secret = Secret::new(Secret::HIDDEN);
    }

    if rows.len() > 1 {
        // An expanded token is built in memory, and copied several times.
        let max_bytes = call.documents.responses.max_bytes() / EXPANDED_TOKEN_SHARE;
        if Rows::Auth(rows.clone()).bytes_up_to(max_bytes) > max_bytes {
            return Err(
                crate::http::RequestError::from(Refusal::from(ResultTooLarge { max_bytes })).into(),
            );
        }
    }

    let reply = match (rows.split_first(), query) {
        (Some((token, linked)), AclQuery::Auth(query)) if query.is_expanded() => reply::json(
            call.layout,
            &acl::expanded_token(
                token,
                linked,
                &call.backend.acl(),
                call.backend.node_name().as_str(),
            ),
        ),
        (Some((row, _)), _) => reply::json(call.layout, &AuthShape::Whole(row)),
        (None, AclQuery::Role(_) | AclQuery::Auth(AuthQuery::Method(_) | AuthQuery::Rule(_))) => {
            reply::empty(StatusCode::NOT_FOUND)
        }
        (None, _) => reply::refusal(Denial::NotFound.into()),
    };
    Ok(reply::mark(reply, &answered))
}

async fn list<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    query: AclQuery,
) -> Result<HttpReply, ApiError> {
    let (mut rows, answered) = read(call, query).await?;
    let has = |parameter, links: &[AclLink]| {
        call.params
            .value(parameter)
            .is_none_or(|id| links.iter().any(|link| link.id == AclId::parse(id).ok()))
    };
    let is_of = |method: &str| {
        call.params
            .value("authmethod")
            .is_none_or(|name| name.eq_ignore_ascii_case(method))
    };
    rows.retain(|row| match row {
        AuthRow::Acl(AclRow::Token(token), method) => {
            let links = &token.spec.links;
            let mut services = links
                .identities
                .iter()
                .chain(&links.templated)
                .filter(|one| one.template == PolicyTemplate::Service);
            let serves = call
                .params
                .value("servicename")
                .is_none_or(|name| services.any(|one| one.name == name));
            has("policy", &links.policies)
                && has("role", &links.roles)
                && is_of(method.as_deref().unwrap_or_default())
                && serves
        }
        AuthRow::Acl(AclRow::Role(role), _) => has("policy", &role.spec.links.policies),
        AuthRow::Rule(_, rule) => is_of(&rule.spec.method),
        AuthRow::Acl(AclRow::Policy(_), _) | AuthRow::Method(_) => true,
    });
    let document = call.write_rows::<R>(Rows::Auth(rows).into(), |to, rows, _| {
        let Rows::Auth(rows) = rows else { return None };
        to.list(rows, |to, row| to.value(&AuthShape::Listed(row)));
        Some(())
    });
    Ok(reply::mark(document.await?, &answered))
}

/// `GET /v1/acl/why?accessor=&permission=&name=`, a Muster extension. The default accessor is the request's own token.
async fn why<R: Runtime, B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let asked = call.params.value("permission").unwrap_or_default();
    let (resource, access) = asked.split_once(':').ok_or_else(|| {
        bad_request(format!(
            "permission {} must have the form key:write",
            quote(asked)
        ))
    })?;
    let permission = Permission::parse(resource, access).map_err(bad_request)?;
    let datacenter = call.asked_datacenter();
    let query = match call.params.value("accessor") {
        Some(accessor) => AclQuery::Grant(path_id("token", accessor)?, datacenter),
        None => AclQuery::GrantOf(
            call.requester
                .secret()
                .unwrap_or(Secret::anonymous())
                .clone(),
            datacenter,
        ),
    };
    let answered = call.read(Query::Acl(query), call.read_options()?).await?;
    let Rows::Grant(grant) = answered.answer.rows.into_rows() else {
        return Err(unexpected_response());
    };
    let (grant, name) = (
        grant.map_err(Denial::Invalid)?,
        call.params.value("name").unwrap_or_default(),
    );
    let explanation = Explanation::of(
        &grant,
        call.backend.acl().default_policy,
        R::wall(),
        permission,
        name,
    );
    Ok(reply::json(
        call.layout,
        &explanation.map_err(|error| ApiError::internal(error.to_string()))?,
    ))
}

fn preview(template: &str, body: &[u8]) -> Result<AclRow, ApiError> {
    let (template, name) = (
        PolicyTemplate::parse(template).map_err(bad_request)?,
        acl::parse_template_name(body)?,
    );
    template.check_name(&name).map_err(|rule| {
        bad_request(format!(
            "{} has the invalid name {}. {rule}",
            template.name(),
            quote(&name)
        ))
    })?;
    Ok(AclRow::Policy(Arc::new(AclPolicy::preview(
        template, &name,
    ))))
}
