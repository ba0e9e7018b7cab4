//! `/v1/acl/`, `/v1/agent/token/` and `/v1/internal/acl/authorize`.

use super::rows::{unexpected_response, write};
use super::{MAX_JSON_BODY, RequestContext};
use crate::acl::{Denial, Permission, PolicyTemplate};
use crate::agent::http::reply::{self, HttpReply};
use crate::agent::http::routes::{AclRoute, Verb};
use crate::agent::http::{Backend, QueryAnswer};
use crate::api::ApiError;
use crate::api::acl::{self, AclShape, DISABLED, Explanation, SentToken, TemplateShape};
use crate::api::json::to_vec;
use crate::api::limit::BodyLimit;
use crate::config::AgentTokenKind;
use crate::logic::query::{AclQuery, Query, Rows};
use crate::model::{AclId, Requester, Secret, quote};
use crate::runtime::{Runtime, RuntimeRng};
use crate::state::acl::{AclCommand, AclLink, AclPolicy, AclRow, AclWrite, TokenIds};
use crate::state::{Command, Reply};
use hyper::StatusCode;
use hyper::body::Incoming;
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Applies to a policy, role or token.
const MAX_BODY: BodyLimit = BodyLimit::fixed(512 * 1_024);
const NO_AUTH_METHODS: &str = "Muster has no auth methods or binding rules: make a token with `muster acl token create` instead";

pub(super) async fn answer<R: Runtime, B: Backend>(
    route: AclRoute,
    call: &RequestContext<'_, B>,
    body: Incoming,
) -> Result<HttpReply, ApiError> {
    if !call.backend.acl().enabled {
        return Err(ApiError::new(401, DISABLED));
    }
    call.check_namespace()?;
    let limit = if matches!(route, AclRoute::Token | AclRoute::Policy | AclRoute::Role) { MAX_BODY } else { MAX_JSON_BODY };
    let (body, name) = (call.body::<R>(body, limit).await?, call.name());
    match (route, call.verb) {
        (AclRoute::Bootstrap, _) => {
            let ids = token_ids::<R>(&SentToken { secret: acl::parse_bootstrap(&body)?, ..SentToken::default() })?;
            change(call, AclCommand::Bootstrap { ids, reset: None }).await
        }
        (AclRoute::Token | AclRoute::Policy | AclRoute::Role, Verb::Get) => one(call, row_query(route, &name, call.requester)?).await,
        (AclRoute::Token | AclRoute::Policy | AclRoute::Role, _) => change(call, command::<R>(route, call.verb, &name, &body)?).await,
        (AclRoute::Tokens, _) => list::<R, B>(call, AclQuery::Tokens).await,
        (AclRoute::Policies, _) => list::<R, B>(call, AclQuery::Policies).await,
        (AclRoute::Roles, _) => list::<R, B>(call, AclQuery::Roles).await,
        (AclRoute::Why, _) => why::<R, B>(call).await,
        (AclRoute::Authorize, _) => {
            let rights = call.rights().await?;
            Ok(reply::json(call.layout, &acl::parse_questions(&body, |permission, name| rights.allows(permission, name))?))
        }
        (AclRoute::AgentToken, _) => {
            let kind = AgentTokenKind::parse(&name).ok_or_else(|| ApiError::new(404, format!("Token {} is unknown", quote(&name))))?;
            let secret = acl::parse_agent_token(&body)?;
            if kind == AgentTokenKind::Recovery && secret.as_ref() == Some(Secret::anonymous()) {
                return Err(bad_request("the recovery token cannot have the secret \"anonymous\", which everybody has"));
            }
            call.backend.set_agent_token(kind, secret).await?;
            Ok(reply::empty(StatusCode::OK))
        }
        (AclRoute::Templates, _) => Ok(reply::json(
            call.layout,
            &BTreeMap::from(PolicyTemplate::ALL.map(|template| (template.name(), TemplateShape::from(template)))),
        )),
        (AclRoute::Template, Verb::Get) => {
            Ok(reply::json(call.layout, &TemplateShape::from(PolicyTemplate::parse(&name).map_err(bad_request)?)))
        }
        (AclRoute::Template, _) => Ok(reply::json(call.layout, &AclShape::Whole(&preview(&name, &body)?))),
        (AclRoute::Replication, _) => Ok(reply::json(call.layout, &call.backend.acl_replication(call.dc()).await?.to_json())),
        (AclRoute::AuthMethods | AclRoute::AuthMethod, Verb::Get) => {
            // Clients read the blocking query headers even if the result is always empty.
            let answered = call.read(Query::Acl(AclQuery::Role(AclLink::default())), call.read_options()?).await?;
            let nothing =
                if route == AclRoute::AuthMethods { reply::json(call.layout, &[(); 0]) } else { reply::empty(StatusCode::NOT_FOUND) };
            Ok(reply::mark(nothing, &answered))
        }
        (AclRoute::AuthMethods | AclRoute::AuthMethod, Verb::Delete) => Ok(reply::json(call.layout, &true)),
        (AclRoute::AuthMethods | AclRoute::AuthMethod, _) => Err(bad_request(NO_AUTH_METHODS)),
        (AclRoute::Login, _) => Err(ApiError::new(403, format!("ACL not found: auth method not found; {NO_AUTH_METHODS}"))),
        (AclRoute::Logout, _) if call.rights().await?.is_anonymous() => Err(Denial::NotFound.into()),
        (AclRoute::Logout, _) => Err(Denial::Forbidden("this token was not made by a login".to_owned()).into()),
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
    Ok(TokenIds { accessor, secret: sent.secret.clone().unwrap_or_else(|| Secret::new(&draw_id::<R>().to_string())) })
}

/// Parses the ID in a path. The error does not quote it, because people put secrets here by mistake.
fn path_id(kind: &str, text: &str) -> Result<AclId, ApiError> {
    if text.is_empty() {
        return Err(bad_request(format!("Missing {kind} ID")));
    }
    let rule = || {
        ApiError::internal(format!("failed acl {kind} lookup: UUID must be 36 characters, such as adf4238a-882b-9ddc-4a9d-5b6758e4159e"))
    };
    AclId::parse(text).map_err(|_| rule())
}

fn row_query(route: AclRoute, name: &str, requester: &Requester) -> Result<AclQuery, ApiError> {
    let link = |kind| match name.strip_prefix("name/") {
        Some("") => Err(bad_request(format!("Missing {kind} Name"))),
        Some(name) => Ok(AclLink { id: None, name: name.to_owned() }),
        None => path_id(kind, name).map(AclLink::from),
    };
    match (route, name, requester) {
        (AclRoute::Policy, ..) => link("policy").map(AclQuery::Policy),
        (AclRoute::Role, ..) => link("role").map(AclQuery::Role),
        (_, "self", Requester::Token(secret)) => Ok(AclQuery::TokenOf(secret.clone())),
        (_, "self", Requester::Anonymous | Requester::Server) => Err(Denial::NotFound.into()),
        _ => path_id("token", name).map(AclQuery::Token),
    }
}

fn command<R: Runtime>(route: AclRoute, verb: Verb, name: &str, body: &[u8]) -> Result<AclCommand, ApiError> {
    let target = |kind: &str, sent_id: &str| match (name, sent_id) {
        ("", "") => Ok(AclWrite::Create(draw_id::<R>())),
        ("", _) => Err(bad_request(format!("Cannot specify the ID when creating a new {}", kind.to_lowercase()))),
        _ if !sent_id.is_empty() && sent_id != name => Err(bad_request(format!("{kind} ID in URL and payload do not match"))),
        _ => path_id(&kind.to_lowercase(), name).map(AclWrite::Update),
    };
    match (route, verb) {
        (AclRoute::Policy, Verb::Delete) => path_id("policy", name).map(AclCommand::DeletePolicy),
        (AclRoute::Role, Verb::Delete) => path_id("role", name).map(AclCommand::DeleteRole),
        (_, Verb::Delete) => path_id("token", name).map(AclCommand::DeleteToken),
        (AclRoute::Policy, _) => acl::parse_policy(body).and_then(|(id, spec)| Ok(AclCommand::SetPolicy(target("Policy", &id)?, spec))),
        (AclRoute::Role, _) => acl::parse_role(body).and_then(|(id, spec)| Ok(AclCommand::SetRole(target("Role", &id)?, spec))),
        _ => token_command::<R>(name, body),
    }
}

fn token_command<R: Runtime>(name: &str, body: &[u8]) -> Result<AclCommand, ApiError> {
    if let Some(original) = name.strip_suffix("/clone") {
        let description = if body.is_empty() { String::new() } else { acl::parse_token(body)?.spec.description };
        return Ok(AclCommand::CloneToken {
            original: path_id("token", original)?,
            ids: token_ids::<R>(&SentToken::default())?,
            description,
        });
    }
    let sent = acl::parse_token(body)?;
    if name.is_empty() {
        return Ok(AclCommand::CreateToken { ids: token_ids::<R>(&sent)?, spec: sent.spec, ttl: sent.ttl });
    }
    if !sent.accessor.is_empty() && !sent.accessor.eq_ignore_ascii_case(name) {
        return Err(bad_request("Token Accessor ID in URL and payload do not match"));
    }
    let accessor = path_id("token", name)?;
    if sent.ttl.is_some() {
        return Err(ApiError::internal(format!("Cannot change expiration time of {accessor}")));
    }
    Ok(AclCommand::UpdateToken { accessor, secret: sent.secret, spec: sent.spec })
}

async fn change<B: Backend>(call: &RequestContext<'_, B>, command: AclCommand) -> Result<HttpReply, ApiError> {
    let is_bootstrap = matches!(command, AclCommand::Bootstrap { .. });
    // A bootstrap ignores the request's token, which may be the very one being created.
    let requester = if is_bootstrap { &Requester::Anonymous } else { call.requester };
    match call.backend.write(requester, Command::Acl(command), call.dc()).await?.1 {
        Reply::Acl(row) if is_bootstrap => Ok(reply::json(call.layout, &AclShape::Bootstrap(&row))),
        Reply::Acl(row) => Ok(reply::json(call.layout, &AclShape::Whole(&row))),
        other => Ok(reply::json(call.layout, &other.settled().map_err(ApiError::of_refusal)?)),
    }
}

async fn read<B: Backend>(call: &RequestContext<'_, B>, query: AclQuery) -> Result<(Vec<AclRow>, QueryAnswer), ApiError> {
    let mut answered = call.read(Query::Acl(query), call.read_options()?).await?;
    let Rows::Acl(rows) = std::mem::replace(&mut *answered.answer.rows, Rows::Absent) else { return Err(unexpected_response()) };
    Ok((rows, answered))
}

async fn one<B: Backend>(call: &RequestContext<'_, B>, query: AclQuery) -> Result<HttpReply, ApiError> {
    let is_role = matches!(query, AclQuery::Role(_));
    let (rows, answered) = read(call, query).await?;
    let reply = match rows.first() {
        Some(row) => reply::json(call.layout, &AclShape::Whole(row)),
        None if is_role => reply::empty(StatusCode::NOT_FOUND),
        None => reply::refusal(Denial::NotFound.into()),
    };
    Ok(reply::mark(reply, &answered))
}

async fn list<R: Runtime, B: Backend>(call: &RequestContext<'_, B>, query: AclQuery) -> Result<HttpReply, ApiError> {
    let (mut rows, answered) = read(call, query).await?;
    let has = |parameter, links: &[AclLink]| {
        call.params.value(parameter).is_none_or(|id| links.iter().any(|link| link.id == AclId::parse(id).ok()))
    };
    rows.retain(|row| match row {
        AclRow::Token(token) => {
            let links = &token.spec.links;
            let mut services = links.identities.iter().chain(&links.templated).filter(|one| one.template == PolicyTemplate::Service);
            let serves = call.params.value("servicename").is_none_or(|name| services.any(|one| one.name == name));
            has("policy", &links.policies) && has("role", &links.roles) && has("authmethod", &[]) && serves
        }
        AclRow::Role(role) => has("policy", &role.spec.links.policies),
        AclRow::Policy(_) => true,
    });
    let layout = call.layout;
    let document = write::<R>(rows.len(), move || to_vec(layout, &rows.iter().map(AclShape::Listed).collect::<Vec<_>>()));
    Ok(reply::mark(document.await?, &answered))
}

/// `GET /v1/acl/why?accessor=&permission=&name=`, a Muster extension. The default accessor is the request's own token.
async fn why<R: Runtime, B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let asked = call.params.value("permission").unwrap_or_default();
    let (resource, access) =
        asked.split_once(':').ok_or_else(|| bad_request(format!("permission {} must have the form key:write", quote(asked))))?;
    let permission = Permission::parse(resource, access).map_err(bad_request)?;
    let datacenter = call.asked_datacenter();
    let query = match call.params.value("accessor") {
        Some(accessor) => AclQuery::Grant(path_id("token", accessor)?, datacenter),
        None => AclQuery::GrantOf(call.requester.secret().unwrap_or(Secret::anonymous()).clone(), datacenter),
    };
    let answered = call.read(Query::Acl(query), call.read_options()?).await?;
    let Rows::Grant(grant) = answered.answer.rows.into_rows() else { return Err(unexpected_response()) };
    let (grant, name) = (grant.map_err(ApiError::of_refusal)?, call.params.value("name").unwrap_or_default());
    let explanation = Explanation::of(&grant, call.backend.acl().default_policy, R::wall(), permission, name);
    Ok(reply::json(call.layout, &explanation.map_err(|error| ApiError::internal(error.to_string()))?))
}

fn preview(template: &str, body: &[u8]) -> Result<AclRow, ApiError> {
    let (template, name) = (PolicyTemplate::parse(template).map_err(bad_request)?, acl::parse_template_name(body)?);
    template.check_name(&name).map_err(|rule| bad_request(format!("{} has the invalid name {}. {rule}", template.name(), quote(&name))))?;
    Ok(AclRow::Policy(Arc::new(AclPolicy::preview(template, &name))))
}
