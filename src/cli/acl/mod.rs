//! `acl`: tokens, policies, roles and auth methods, and why a request is denied.

mod api;
mod auth;
mod expanded;
mod flags;
mod grants;
mod others;
mod print;
mod rows;
mod why;

use super::args::FlagSpec;
use super::call::{Action, CliCommand, Invocation};
use super::client::{CLIENT_FLAGS, SERVER_FLAGS};
use super::report::{CommandResult, FORMAT};
use api::AclKind::{AuthMethod, BindingRule, Policy, Role, Token};
use flags::{
    ACCESSOR, DESCRIPTION, GRANTS, ID, NAME, NEW_TOKEN, NO_MERGE, POLICY, ROLES, SHOWN,
    TEMPLATE_UPDATE, TOKEN_UPDATE,
};

const fn command(
    name: &'static str,
    about: &'static str,
    example: &'static str,
    flags: fn() -> Vec<FlagSpec>,
    run: fn(&Invocation<'_>) -> CommandResult,
) -> CliCommand {
    CliCommand {
        name,
        arguments: "",
        about,
        example,
        flags,
        action: Action::Report(run),
    }
}

/// The flags in `own`, plus the connection flags.
fn with(own: &[&[FlagSpec]]) -> Vec<FlagSpec> {
    [own, &[CLIENT_FLAGS, SERVER_FLAGS]].concat().concat()
}

pub(super) const COMMANDS: &[CliCommand] = &[
    command(
        "acl auth-method create",
        "Creates an auth method.",
        "-name=nomad -type=jwt -config='{\"JWKSURL\":\"https://nomad.example/.well-known/jwks.json\"}'",
        || with(&[flags::AUTH_METHOD, SHOWN]),
        |call| rows::create(call, AuthMethod),
    ),
    command(
        "acl auth-method delete",
        "Deletes an auth method with its binding rules and tokens.",
        "-name=nomad",
        || with(&[&[NAME]]),
        |call| rows::delete(call, AuthMethod),
    ),
    command(
        "acl auth-method list",
        "Lists the auth methods.",
        "",
        || with(&[SHOWN]),
        |call| rows::list(call, AuthMethod),
    ),
    command(
        "acl auth-method read",
        "Shows an auth method.",
        "-name=nomad",
        || with(&[&[NAME], SHOWN]),
        |call| rows::read(call, AuthMethod),
    ),
    command(
        "acl auth-method update",
        "Updates an auth method.",
        "-name=nomad -max-token-ttl=8h",
        || with(&[flags::AUTH_METHOD, &[NO_MERGE], SHOWN]),
        |call| rows::update(call, AuthMethod),
    ),
    command(
        "acl binding-rule create",
        "Creates a binding rule.",
        "-method=nomad -bind-name=web",
        || with(&[&[flags::METHOD, DESCRIPTION], flags::BINDING_RULE, SHOWN]),
        |call| rows::create(call, BindingRule),
    ),
    command(
        "acl binding-rule delete",
        "Deletes a binding rule.",
        "-id=5f3e",
        || with(&[&[ID]]),
        |call| rows::delete(call, BindingRule),
    ),
    command(
        "acl binding-rule list",
        "Lists the binding rules.",
        "",
        || with(&[&[flags::METHOD], SHOWN]),
        |call| rows::list(call, BindingRule),
    ),
    command(
        "acl binding-rule read",
        "Shows a binding rule.",
        "-id=5f3e",
        || with(&[&[ID], SHOWN]),
        |call| rows::read(call, BindingRule),
    ),
    command(
        "acl binding-rule update",
        "Updates a binding rule.",
        "-id=5f3e -bind-name=db",
        || with(&[&[ID, DESCRIPTION, NO_MERGE], flags::BINDING_RULE, SHOWN]),
        |call| rows::update(call, BindingRule),
    ),
    CliCommand {
        arguments: "[SECRET_FILE|-]",
        ..command(
            "acl bootstrap",
            "Creates the initial management token.",
            "",
            || with(&[&[FORMAT]]),
            others::bootstrap,
        )
    },
    command(
        "acl policy create",
        "Creates a policy.",
        "-name=app -rules=@app.hcl",
        || with(&[POLICY, SHOWN]),
        |call| rows::create(call, Policy),
    ),
    command(
        "acl policy delete",
        "Deletes a policy.",
        "-name=app",
        || with(&[&[ID, NAME]]),
        |call| rows::delete(call, Policy),
    ),
    command(
        "acl policy list",
        "Lists the policies.",
        "",
        || with(&[SHOWN]),
        |call| rows::list(call, Policy),
    ),
    command(
        "acl policy read",
        "Shows a policy with its rules.",
        "-name=app",
        || with(&[&[ID, NAME], SHOWN]),
        |call| rows::read(call, Policy),
    ),
    command(
        "acl policy update",
        "Updates a policy.",
        "-name=app -rules=@app.hcl",
        || with(&[&[ID, NO_MERGE], POLICY, SHOWN]),
        |call| rows::update(call, Policy),
    ),
    command(
        "acl role create",
        "Creates a role.",
        "-name=deployer -policy-name=app",
        || with(&[&[NAME, DESCRIPTION], GRANTS, SHOWN]),
        |call| rows::create(call, Role),
    ),
    command(
        "acl role delete",
        "Deletes a role.",
        "-name=deployer",
        || with(&[&[ID, NAME]]),
        |call| rows::delete(call, Role),
    ),
    command(
        "acl role list",
        "Lists the roles.",
        "",
        || with(&[SHOWN]),
        |call| rows::list(call, Role),
    ),
    command(
        "acl role read",
        "Shows a role.",
        "-name=deployer",
        || with(&[&[ID, NAME], SHOWN]),
        |call| rows::read(call, Role),
    ),
    command(
        "acl role update",
        "Updates a role, adding the given policies and identities.",
        "-id=5f3e -service-identity=web",
        || {
            with(&[
                &[ID, NAME, DESCRIPTION, NO_MERGE],
                GRANTS,
                TEMPLATE_UPDATE,
                SHOWN,
            ])
        },
        |call| rows::update(call, Role),
    ),
    CliCommand {
        arguments: "agent|default|dns|recovery|replication|config_file_service_registration SECRET|@FILE|-",
        ..command(
            "acl set-agent-token",
            "Sets one of the agent's own tokens.",
            "agent @agent.token",
            || with(&[]),
            others::set_agent_token,
        )
    },
    command(
        "acl templated-policy list",
        "Lists the policy templates.",
        "",
        || with(&[SHOWN]),
        others::list_templates,
    ),
    command(
        "acl templated-policy preview",
        "Shows the policy that a template expands to.",
        "-name=builtin/service -var=name:web",
        || with(&[&[NAME, flags::VARIABLE, flags::TEMPLATE_FILE, FORMAT]]),
        others::preview_template,
    ),
    command(
        "acl templated-policy read",
        "Shows a policy template.",
        "-name=builtin/dns",
        || with(&[&[NAME], SHOWN]),
        others::read_template,
    ),
    command(
        "acl token clone",
        "Creates a token with the permissions of another.",
        "-id=5f3e",
        || with(&[ACCESSOR, &[DESCRIPTION, FORMAT]]),
        rows::clone_token,
    ),
    command(
        "acl token create",
        "Creates a token.",
        "-description=web -service-identity=web",
        || with(&[NEW_TOKEN, GRANTS, ROLES, SHOWN]),
        |call| rows::create(call, Token),
    ),
    command(
        "acl token delete",
        "Revokes a token.",
        "-id=5f3e",
        || with(&[ACCESSOR]),
        |call| rows::delete(call, Token),
    ),
    command(
        "acl token list",
        "Lists the tokens.",
        "",
        || with(&[SHOWN]),
        |call| rows::list(call, Token),
    ),
    command(
        "acl token read",
        "Shows a token.",
        "-id=5f3e",
        || with(&[ACCESSOR, &[flags::SELF, flags::EXPANDED], SHOWN]),
        |call| rows::read(call, Token),
    ),
    command(
        "acl token update",
        "Updates a token, replacing the given policies, roles or identities.",
        "-id=5f3e -append-policy-name=app",
        || {
            with(&[
                ACCESSOR,
                TOKEN_UPDATE,
                GRANTS,
                TEMPLATE_UPDATE,
                ROLES,
                SHOWN,
            ])
        },
        |call| rows::update(call, Token),
    ),
    CliCommand {
        arguments: "RULES|@FILE|-",
        ..command(
            "acl translate-rules",
            "Converts legacy rules (Consul before 1.4) to prefix rules.",
            "@app.hcl",
            || with(&[]),
            others::translate_rules,
        )
    },
    CliCommand {
        arguments: "PERMISSION [NAME]",
        ..command(
            "acl why",
            "Explains which rule grants or denies a permission.",
            "-accessor=5f3e key:write app/greeting",
            || with(&[why::FLAGS]),
            why::run,
        )
    },
];

pub(super) const LOGIN: CliCommand = command(
    "login",
    "Exchanges a JWT for an ACL token.",
    "-method=k8s -bearer-token-file=agent.token -token-sink-file=new.token",
    || with(&[flags::LOGIN]),
    auth::login,
);
pub(super) const LOGOUT: CliCommand = command(
    "logout",
    "Revokes the token of a login.",
    "-token-file=agent.token",
    || with(&[]),
    auth::logout,
);
