//! `operator`: commands that manage the servers.

pub(super) mod autopilot;
pub(super) mod raft;
mod salvage;
mod state_usage;
mod upgrade;
mod usage;
mod verify;

use super::call::{Action, CliCommand};
use super::client::{CLIENT_FLAGS, DATACENTER, SERVER_FLAGS};
use super::report::FORMAT;

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "operator autopilot get-config",
        arguments: "",
        about: "Shows the autopilot configuration.",
        example: "",
        flags: || [&[FORMAT], CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(autopilot::show_config),
    },
    CliCommand {
        name: "operator autopilot set-config",
        arguments: "",
        about: "Updates the autopilot configuration.",
        example: "-min-quorum=3",
        flags: || [autopilot::CONFIG_FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(autopilot::change_config),
    },
    CliCommand {
        name: "operator autopilot state",
        arguments: "",
        about: "Shows the health of each server.",
        example: "",
        flags: || [&[FORMAT], CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(autopilot::state),
    },
    CliCommand {
        name: "operator raft list-peers",
        arguments: "",
        about: "Lists the Raft peers.",
        example: "-stale",
        flags: || [&[FORMAT], CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(raft::list_peers),
    },
    CliCommand {
        name: "operator raft remove-peer",
        arguments: "",
        about: "Removes a server from the Raft configuration.",
        example: "-address=10.0.0.3:8300",
        flags: || [raft::REMOVE_FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(raft::remove_peer),
    },
    CliCommand {
        name: "operator raft salvage",
        arguments: "FILE",
        about: "Makes a snapshot file from the data directories of stopped servers.",
        example: "-data-dir=/var/lib/muster salvaged.snap",
        flags: || salvage::FLAGS.to_vec(),
        action: Action::Report(salvage::run),
    },
    CliCommand {
        name: "operator raft transfer-leader",
        arguments: "",
        about: "Transfers leadership to another server.",
        example: "",
        flags: || [raft::TRANSFER_FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(raft::transfer_leader),
    },
    CliCommand {
        name: "operator raft verify",
        arguments: "",
        about: "Checks the files of all servers, and compares their states.",
        example: "",
        flags: || [&[FORMAT], CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(verify::run),
    },
    CliCommand {
        name: "operator upgrade finalize",
        arguments: "",
        about: "Finalizes an upgrade. Servers cannot be rolled back afterwards.",
        example: "",
        flags: || [&[FORMAT], CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(upgrade::finalize),
    },
    CliCommand {
        name: "operator upgrade status",
        arguments: "",
        about: "Shows whether an upgrade is finalized, and what it waits for.",
        example: "",
        flags: || [&[FORMAT], CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(upgrade::status),
    },
    CliCommand {
        name: "operator usage instances",
        arguments: "",
        about: "Counts nodes, services and service instances.",
        example: "-all-datacenters",
        flags: || [usage::FLAGS, &[FORMAT], CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(usage::instances),
    },
    CliCommand {
        name: "operator usage state",
        arguments: "",
        about: "Shows the state's memory budget, and its largest tables and prefixes.",
        example: "",
        flags: || [&[FORMAT], CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(state_usage::run),
    },
];
