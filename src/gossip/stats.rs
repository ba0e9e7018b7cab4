//! Gossip statistics, for metrics and `info`.

/// Counters since the start, then gauges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Datagrams sent.
    pub datagrams_sent: u64,
    /// Bytes sent in datagrams.
    pub datagram_bytes_sent: u64,
    /// Datagrams received.
    pub datagrams_received: u64,
    /// Bytes received in datagrams.
    pub datagram_bytes_received: u64,
    /// Datagrams the driver dropped because its queue was full.
    pub datagrams_dropped: u64,
    /// Events and queries dropped because the agent's queue was full.
    pub unheard: u64,
    /// Query responses dropped because the caller's queue was full.
    pub words_lost: u64,
    /// Streams closed because the peer did not read fast enough.
    pub streams_overrun: u64,
    /// Frames sent on streams.
    pub frames_sent: u64,
    /// Bytes sent in frames.
    pub frame_bytes_sent: u64,
    /// Datagrams and frames that could not be decoded; dropped.
    pub malformed: u64,
    /// Those of them with a wrong checksum.
    pub corrupt: u64,
    /// Messages ignored as invalid: wrong datacenter or version, conflicts, implausible numbers.
    pub refused: u64,
    /// Live nodes refused because the member table was full.
    pub members_refused: u64,
    /// Departed members forgotten early, to make room.
    pub evicted: u64,
    /// Probes started.
    pub probes: u64,
    /// Probes that ended in a suspicion.
    pub probes_failed: u64,
    /// Probes answered only over TCP, which means that UDP is blocked.
    pub probes_only_tcp: u64,
    /// Indirect probes made for others.
    pub relayed: u64,
    /// Indirect probe requests dropped because too many were in flight.
    pub relays_refused: u64,
    /// Suspicions started, by any accuser.
    pub suspicions: u64,
    /// Members declared dead by a local suspicion timeout.
    pub declared_failed: u64,
    /// Refutations sent.
    pub refutations: u64,
    /// Push/pull syncs started.
    pub syncs: u64,
    /// Syncs that found no difference.
    pub syncs_same: u64,
    /// Syncs that ended early.
    pub syncs_failed: u64,
    /// Members sent in syncs.
    pub rows_sent: u64,
    /// Streams rejected because too many were open.
    pub streams_refused: u64,
    /// Broadcasts dropped because too many were queued.
    pub broadcasts_dropped: u64,
    /// User events accepted, including local ones.
    pub events: u64,
    /// Events delivered before a dependency, after a timeout or because too many were waiting.
    pub events_early: u64,
    /// Syncs started to fetch a missing dependency.
    pub events_sought: u64,
    /// Queries accepted, including local ones.
    pub questions: u64,
    /// Events and queries evicted from a full broadcast queue.
    pub shouts_dropped: u64,
    /// Local process stalls detected.
    pub stalls: u64,
    /// Lifeguard's local health score: 0 is healthy.
    pub health_score: u32,
    /// Members alive or leaving, including the local node.
    pub alive: usize,
    /// Members failed and not yet reaped.
    pub failed: usize,
    /// Members left and not yet reaped.
    pub left: usize,
    /// Broadcasts queued.
    pub broadcast_queue: usize,
    /// Events and queries queued.
    pub shout_queue: usize,
    /// Lamport time of the event clock.
    pub event_time: u64,
    /// Lamport time of the query clock.
    pub question_time: u64,
    /// Resets of the local network coordinate.
    pub coordinate_resets: u64,
}
