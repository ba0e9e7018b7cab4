//! The fuzz targets. Each has `run`, which takes any bytes and must not panic, and `seeds`, its initial corpus. The
//! fuzzer's binaries and `tests/malformed.rs` call the same functions.

pub mod acl_rules;
pub mod auto_join;
pub mod catalog_body;
pub mod consul_files;
pub mod definition;
pub mod dns_message;
pub mod dns_records;
pub mod enrollment;
pub mod filter_expression;
pub mod gossip_packet;
pub mod http_answer;
pub mod keyring_file;
pub mod kv_request_line;
pub mod login;
pub mod query_template;
pub mod rpc_frame;
pub mod sealed_datagram;
pub mod snapshot_archive;
pub mod state_command;
pub mod state_snapshot;
pub mod wal_recovery;
