//! Building blocks for the rest of the agent.

pub(crate) mod certificates;
pub(crate) mod changes_under_way;
pub(crate) mod connections;
pub(crate) mod data_dir;
pub(crate) mod definition_warnings;
pub(crate) mod directory;
pub(crate) mod file_sum;
pub(crate) mod hooks;
pub(crate) mod host_stats;
pub(crate) mod lifecycle;
pub(crate) mod log_stream;
pub(crate) mod logging;
pub(crate) mod meters;
pub(crate) mod pending_responses;
mod recent_warnings;
pub(crate) mod response_error;
pub(crate) mod shared_work;
pub(crate) mod start_error;
pub(crate) mod start_wait;
