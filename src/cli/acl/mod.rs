//! `acl`: tokens, policies and roles, and why a request is refused.

mod api;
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
use api::AclKind::{Policy, Role, Token};
use flags::{ACCESSOR, DESCRIPTION, GRANTS, ID, NAME, NEW_TOKEN, NO_MERGE, POLICY, ROLES, SHOWN, TOKEN_UPDATE};

const fn command(
    name: &'static str,
    about: &'static str,
    example: &'static str,
    flags: fn() -> Vec<FlagSpec>,
    run: fn(&Invocation<'_>) -> CommandResult,
) -> CliCommand {
    CliCommand { name, arguments: "", about, example, flags, action: Action::Report(run) }
}

/// `own`, and the flags that say which agent is asked.
fn with(own: &[&[FlagSpec]]) -> Vec<FlagSpec> {
    [own, &[CLIENT_FLAGS, SERVER_FLAGS]].concat().concat()
}

/// The commands below `acl`, in alphabetical order.
pub(super) const COMMANDS: &[CliCommand] = &[
    command(
        "acl auth-method create",
        "Is refused: there are no auth methods.",
        "-name=k8s -type=kubernetes",
        || with(&[flags::AUTH_METHOD, SHOWN]),
        |call| others::create_absent(call, "auth-method", &["type", "name"]),
    ),
    command(
        "acl auth-method delete",
        "Deletes nothing: there are no auth methods.",
        "-name=k8s",
        || with(&[&[NAME]]),
        |call| others::delete_absent(call, "auth-method", "name"),
    ),
    command(
        "acl auth-method list",
        "Lists nothing: there are no auth methods.",
        "",
        || with(&[SHOWN]),
        |call| others::list_absent(call, "auth-method"),
    ),
    command(
        "acl auth-method read",
        "Finds nothing: there are no auth methods.",
        "-name=k8s",
        || with(&[&[NAME], SHOWN]),
        others::read_auth_method,
    ),
    command(
        "acl auth-method update",
        "Finds nothing to change: there are no auth methods.",
        "-name=k8s -description=pods",
        || with(&[flags::AUTH_METHOD, &[NO_MERGE], SHOWN]),
        others::update_auth_method,
    ),
    command(
        "acl binding-rule create",
        "Is refused: there are no binding rules.",
        "-method=k8s -bind-name=web",
        || with(&[&[flags::METHOD, DESCRIPTION], flags::BINDING_RULE, SHOWN]),
        |call| others::create_absent(call, "binding-rule", &["method", "bind-name"]),
    ),
    command(
        "acl binding-rule delete",
        "Deletes nothing: there are no binding rules.",
        "-id=5f3e",
        || with(&[&[ID]]),
        |call| others::delete_absent(call, "binding-rule", "id"),
    ),
    command(
        "acl binding-rule list",
        "Lists nothing: there are no binding rules.",
        "",
        || with(&[&[flags::METHOD], SHOWN]),
        |call| others::list_absent(call, "binding-rule"),
    ),
    command(
        "acl binding-rule read",
        "Finds nothing: there are no binding rules.",
        "-id=5f3e",
        || with(&[&[ID], SHOWN]),
        others::read_binding_rule,
    ),
    command(
        "acl binding-rule update",
        "Finds nothing to change: there are no binding rules.",
        "-id=5f3e -bind-name=db",
        || with(&[&[ID, DESCRIPTION, NO_MERGE], flags::BINDING_RULE, SHOWN]),
        others::update_binding_rule,
    ),
    CliCommand {
        arguments: "[SECRET_FILE|-]",
        ..command("acl bootstrap", "Makes the first management token.", "", || with(&[&[FORMAT]]), others::bootstrap)
    },
    command(
        "acl policy create",
        "Makes a policy.",
        "-name=app -rules=@app.hcl",
        || with(&[POLICY, SHOWN]),
        |call| rows::create(call, Policy),
    ),
    command("acl policy delete", "Deletes a policy.", "-name=app", || with(&[&[ID, NAME]]), |call| rows::delete(call, Policy)),
    command("acl policy list", "Lists the policies.", "", || with(&[SHOWN]), |call| rows::list(call, Policy)),
    command(
        "acl policy read",
        "Shows a policy with its rules.",
        "-name=app",
        || with(&[&[ID, NAME], SHOWN]),
        |call| rows::read(call, Policy),
    ),
    command(
        "acl policy update",
        "Changes a policy.",
        "-name=app -rules=@app.hcl",
        || with(&[&[ID, NO_MERGE], POLICY, SHOWN]),
        |call| rows::update(call, Policy),
    ),
    command(
        "acl role create",
        "Makes a role.",
        "-name=deployer -policy-name=app",
        || with(&[&[NAME, DESCRIPTION], GRANTS, SHOWN]),
        |call| rows::create(call, Role),
    ),
    command("acl role delete", "Deletes a role.", "-name=deployer", || with(&[&[ID, NAME]]), |call| rows::delete(call, Role)),
    command("acl role list", "Lists the roles.", "", || with(&[SHOWN]), |call| rows::list(call, Role)),
    command("acl role read", "Shows a role.", "-name=deployer", || with(&[&[ID, NAME], SHOWN]), |call| rows::read(call, Role)),
    command(
        "acl role update",
        "Changes a role; policies and identities are added.",
        "-id=5f3e -service-identity=web",
        || with(&[&[ID, NAME, DESCRIPTION, NO_MERGE], GRANTS, SHOWN]),
        |call| rows::update(call, Role),
    ),
    CliCommand {
        arguments: "agent|default|dns|recovery|replication|config_file_service_registration SECRET|@FILE|-",
        ..command("acl set-agent-token", "Gives the agent one of its tokens.", "agent @agent.token", || with(&[]), others::set_agent_token)
    },
    command("acl templated-policy list", "Lists the templates of policies.", "", || with(&[SHOWN]), others::list_templates),
    command(
        "acl templated-policy preview",
        "Shows the policy that a template makes.",
        "-name=builtin/service -var=name:web",
        || with(&[&[NAME, flags::VARIABLE, FORMAT]]),
        others::preview_template,
    ),
    command("acl templated-policy read", "Shows a template.", "-name=builtin/dns", || with(&[&[NAME], SHOWN]), others::read_template),
    command(
        "acl token clone",
        "Makes a token with the rights of another.",
        "-id=5f3e",
        || with(&[ACCESSOR, &[DESCRIPTION, FORMAT]]),
        rows::clone_token,
    ),
    command(
        "acl token create",
        "Makes a token.",
        "-description=web -service-identity=web",
        || with(&[NEW_TOKEN, GRANTS, ROLES, SHOWN]),
        |call| rows::create(call, Token),
    ),
    command("acl token delete", "Revokes a token.", "-id=5f3e", || with(&[ACCESSOR]), |call| rows::delete(call, Token)),
    command("acl token list", "Lists the tokens.", "", || with(&[SHOWN]), |call| rows::list(call, Token)),
    command("acl token read", "Shows a token.", "-id=5f3e", || with(&[ACCESSOR, &[flags::SELF], SHOWN]), |call| rows::read(call, Token)),
    command(
        "acl token update",
        "Changes a token; policies, roles or identities that are named replace those of their kind.",
        "-id=5f3e -append-policy-name=app",
        || with(&[ACCESSOR, TOKEN_UPDATE, GRANTS, ROLES, SHOWN]),
        |call| rows::update(call, Token),
    ),
    CliCommand {
        arguments: "RULES|@FILE|-",
        ..command(
            "acl translate-rules",
            "Rewrites rules of Consul before 1.4, in which every name was a prefix.",
            "@app.hcl",
            || with(&[]),
            others::translate_rules,
        )
    },
    CliCommand {
        arguments: "PERMISSION [NAME]",
        ..command(
            "acl why",
            "Tells whether a token has a permission, such as key:write app/x, and which rule decides.",
            "-accessor=5f3e key:write app/greeting",
            || with(&[why::FLAGS]),
            why::run,
        )
    },
];

pub(super) const LOGIN: CliCommand = command(
    "login",
    "Is refused: there are no auth methods.",
    "-method=k8s -bearer-token-file=agent.token -token-sink-file=new.token",
    || with(&[flags::LOGIN]),
    others::login,
);
pub(super) const LOGOUT: CliCommand =
    command("logout", "Is refused: no token comes from a login.", "-token-file=agent.token", || with(&[]), others::logout);
