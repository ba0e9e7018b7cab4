//! The commands of the built-in CA: `join-token`, `tls rotate-ca` and `node`.

mod founding;
mod join_token;
mod nodes;
mod revoke;
mod rotate;

pub(super) use founding::announce_founding;

use super::call::{Action, CliCommand, Invocation};
use super::client::{CLIENT_FLAGS, DATACENTER, QueryParams};
use super::report::FORMAT;

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "join-token create",
        arguments: "",
        about: "Creates a token that admits new agents, and prints their command.",
        example: "-role=server",
        flags: || {
            [
                join_token::CREATE_FLAGS,
                &[FORMAT],
                DATACENTER,
                CLIENT_FLAGS,
            ]
            .concat()
        },
        action: Action::Report(join_token::create),
    },
    CliCommand {
        name: "join-token list",
        arguments: "",
        about: "Lists the join tokens and the nodes that have used them.",
        example: "",
        flags: || [&[FORMAT], DATACENTER, CLIENT_FLAGS].concat(),
        action: Action::Report(join_token::list),
    },
    CliCommand {
        name: "join-token revoke",
        arguments: "ID|TOKEN",
        about: "Withdraws an unused join token.",
        example: "3f2a9c1b77d0",
        flags: || [DATACENTER, CLIENT_FLAGS].concat(),
        action: Action::Report(join_token::revoke),
    },
    CliCommand {
        name: "node list",
        arguments: "",
        about: "Lists the enrolled nodes with their last renewal.",
        example: "",
        flags: || [&[FORMAT], DATACENTER, CLIENT_FLAGS].concat(),
        action: Action::Report(nodes::list),
    },
    CliCommand {
        name: "node revoke",
        arguments: "NAME",
        about: "Revokes a node's certificate and agent token.",
        example: "-compromised web-7",
        flags: || [revoke::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(revoke::run),
    },
    CliCommand {
        name: "tls rotate-ca",
        arguments: "",
        about: "Replaces the built-in CA's root and every agent's certificate.",
        example: "-timeout=5m",
        flags: || [rotate::FLAGS, &[FORMAT], DATACENTER, CLIENT_FLAGS].concat(),
        action: Action::Report(rotate::run),
    },
];

fn in_datacenter(call: &Invocation<'_>) -> QueryParams {
    QueryParams::default().with_some("dc", call.args.value("datacenter"))
}
