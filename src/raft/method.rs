//! The method numbers of Raft's RPCs. Those of other modules start at 100.

use muster_rpc::Method;

/// AppendEntries, also used for heartbeats (Raft, section 5.3).
pub const APPEND: Method = Method(1);
/// RequestVote (Raft, section 5.2).
pub const VOTE: Method = Method(2);
/// Pre-vote (Ongaro's dissertation, section 9.6).
pub const PRE_VOTE: Method = Method(3);
/// One chunk of InstallSnapshot (Raft, section 7).
pub const SNAPSHOT: Method = Method(4);
/// Leadership transfer (Ongaro's dissertation, section 3.10).
pub const TRANSFER: Method = Method(5);

/// State hashes, scrubs, and the repair of damaged files from other servers.
pub const INTEGRITY: Method = Method(6);

/// One of the others, with the history of a caller that has been through a recovery.
pub const IN_HISTORY: Method = Method(7);

/// Whether `method` is one of Raft's.
pub fn is_raft(method: Method) -> bool {
    (APPEND..=IN_HISTORY).contains(&method)
}
