//! Building blocks for the rest of the agent.

pub mod certificates;
pub mod changes_under_way;
pub(crate) mod connection_charge;
pub mod connection_room;
pub(crate) mod connections;
pub mod data_dir;
pub mod definition_warnings;
pub mod directory;
pub(crate) mod file_sum;
pub mod hooks;
pub mod host_stats;
pub mod lifecycle;
pub mod log_stream;
pub mod logging;
pub mod meters;
pub mod pending_responses;
mod recent_warnings;
pub mod request_clock;
pub(crate) mod side_threads;
pub mod source_filter;
pub mod start_error;
pub mod start_wait;
