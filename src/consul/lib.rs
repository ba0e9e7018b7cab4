//! Consul's stored formats: snapshots, and the files of a client agent.
//! The agent that receives a snapshot converts it, so that servers of any release replay only Muster's encoding.
//!
//! A row has nearly the same fields in a snapshot as in Consul's HTTP API. So `msgpack` converts between snapshot
//! records and JSON, and one set of parsers and writers serves both snapshots and the live migration.

pub mod acl;
mod agent_files;
pub mod catalog;
pub mod export;
mod feed;
mod import;
mod msgpack;
pub mod record;
mod report;
pub mod sessions;
#[cfg(test)]
mod tests;

pub use agent_files::AgentFileWriter;
pub use agent_files::{ConsulFile, is_member_file, read_agent_file};
pub use export::json_lines;
pub use export::{export, only_in_muster};
pub use feed::SnapshotFeed;
pub use import::KeyImport;
pub use import::{ConsulSnapshot, import_archive, import_state};
pub use report::{ImportAction, ImportLine, ImportReport};
