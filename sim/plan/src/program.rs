//! The clients of a plan (`program` in plan files), and their operations.

use crate::catalog::{EndpointBehavior, Probe, Staleness, Subject};
use sim_record::HostId;
use sim_record::syntax::{Verbatim, words};
use std::sync::Arc;
use std::time::Duration;

/// A client of the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Program {
    /// Starts at 1. Stable when other clients are removed, so that its random stream is too.
    pub number: u32,
    /// The host that the client runs on.
    pub machine: HostId,
    /// The kind of client.
    pub job: Job,
    /// The client's operations in order of time.
    pub steps: Vec<Step>,
}

/// An operation and its time.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// When it is due, counted from the start of the run.
    pub at: Duration,
    /// The agent that receives the request.
    pub agent: HostId,
    /// The operation to run.
    pub op: Op,
}

/// Kinds of clients. Observers have no operations: they poll or block in a loop.
#[derive(Debug, Clone, PartialEq)]
pub enum Job {
    /// Reads and writes single keys, with this timeout.
    User(Duration),
    /// Changes keys with every kind of write.
    Writer,
    /// Subscribes to the change stream of a prefix.
    Follower(Arc<str>),
    /// Waits at this agent for a key that nobody writes.
    Waiter(HostId),
    /// Saves and restores archives.
    Keeper,
    /// Acquires locks and writes while holding them.
    Contender,
    /// Reads and writes several keys atomically, in transactions.
    Tuple,
    /// Keeps a key with this TTL alive.
    Beacon(Duration),
    /// An instance: its ID, its service, its agent and its check.
    Instance(Arc<str>, Arc<str>, HostId, Probe),
    /// Writes external nodes to the catalog.
    Meddler,
    /// Watches the catalog at an agent by blocking queries with this wait. With zero it polls.
    Watcher(Subject, HostId, Staleness, Duration),
    /// Finds instances by DNS at this agent.
    Resolver(HostId),
    /// Sends any request of the HTTP API, and DNS queries.
    Client,
}

words!(Job, "a kind of program";
    "user" => User(timeout "patience"), "writer" => Writer, "follower" => Follower(prefix), "waiter" => Waiter(agent),
    "keeper" => Keeper, "contender" => Contender, "tuple" => Tuple, "beacon" => Beacon(ttl "ttl"),
    "instance" => Instance(id "of", service "at", agent, probe), "meddler" => Meddler,
    "watcher" => Watcher(subject "at", agent, staleness, wait "wait"), "resolver" => Resolver(agent), "client" => Client,
);

/// A family of clients that work on the same data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Reads and writes of single keys.
    Keys,
    /// Change streams, and snapshots that are saved and restored.
    Changes,
    /// Sessions, locks, transactions and keys with a TTL.
    Locks,
    /// Registrations, checks and watchers.
    Catalog,
    /// Any request of the API.
    Api,
}

impl Workload {
    /// The prefix of the keys that its operations name.
    pub const fn prefix(self) -> &'static str {
        match self {
            Workload::Keys => "w/",
            Workload::Changes => "s/",
            Workload::Locks => "tuple/",
            Workload::Catalog | Workload::Api => "",
        }
    }
}

impl Job {
    /// The workload that it belongs to.
    pub fn workload(&self) -> Workload {
        match self {
            Job::User(_) => Workload::Keys,
            Job::Writer | Job::Follower(_) | Job::Waiter(_) | Job::Keeper => Workload::Changes,
            Job::Contender | Job::Tuple | Job::Beacon(_) => Workload::Locks,
            Job::Instance(..) | Job::Meddler | Job::Watcher(..) | Job::Resolver(_) => {
                Workload::Catalog
            }
            Job::Client => Workload::Api,
        }
    }

    /// The names of the operations that it supports.
    pub fn ops(&self) -> &'static [&'static str] {
        match self {
            Job::User(_) => &[
                "put",
                "cas",
                "get",
                "get-consistent",
                "get-stale",
                "delete",
                "delete-cas",
                "list",
                "keys",
                "watch",
            ],
            Job::Writer => &[
                "put",
                "cas",
                "get",
                "delete",
                "delete-cas",
                "write-together",
                "read-together",
                "clear",
                "put-brief",
                "put-rare",
            ],
            Job::Tuple => &["put", "cas", "get", "delete", "delete-cas"],
            Job::Keeper => &["save", "save-stale", "restore", "restore-damaged"],
            Job::Contender => &["lock"],
            Job::Beacon(_) => &["keep-alive"],
            Job::Instance(..) => &[
                "register",
                "deregister",
                "maintenance-on",
                "maintenance-off",
                "fail",
                "remove-from-catalog",
            ],
            Job::Meddler => &["external-passing", "external-critical", "external-gone"],
            Job::Client => &["request", "follow", "resolve"],
            Job::Follower(_) | Job::Waiter(_) | Job::Watcher(..) | Job::Resolver(_) => &[],
        }
    }
}

/// A client's operation. Every written value is unique.
#[derive(Debug, Clone, PartialEq)]
pub enum Op {
    /// Writes a key.
    Put(Arc<str>),
    /// Writes a key if it has the version that the client saw last.
    Cas(Arc<str>),
    /// Reads a key in default mode.
    Get(Arc<str>),
    /// Reads a key with `?consistent`.
    GetConsistent(Arc<str>),
    /// Reads a key with `?stale`.
    GetStale(Arc<str>),
    /// Deletes a key.
    Delete(Arc<str>),
    /// Deletes a key if it has the version that the client saw last.
    DeleteCas(Arc<str>),
    /// Reads all keys with their values.
    List,
    /// Reads the names of all keys.
    Keys,
    /// Blocks on the key for up to this long.
    Watch(Arc<str>, Duration),
    /// Changes these keys in one transaction.
    WriteTogether(Vec<Arc<str>>),
    /// Reads these keys in one transaction.
    ReadTogether(Vec<Arc<str>>),
    /// Deletes all keys.
    Clear,
    /// Writes the key of this number with a TTL.
    PutBrief(u8, Duration),
    /// Writes a key that is seldom written.
    PutRare,
    /// Downloads a snapshot archive.
    Save,
    /// Downloads an archive with `?stale`.
    SaveStale,
    /// Restores a previously downloaded archive.
    Restore,
    /// Tries to restore a corrupted archive.
    RestoreDamaged,
    /// Creates a session with this TTL and lock-delay, acquires the lock of this number, and works under it.
    Lock(u8, Duration, Duration, SessionEnd),
    /// Writes the beacon's key, and refreshes it for a while.
    KeepAlive,
    /// Registers the instance with the tag of this number.
    Register(u32),
    /// Deregisters the instance.
    Deregister,
    /// Turns maintenance mode on.
    MaintenanceOn,
    /// Turns maintenance mode off.
    MaintenanceOff,
    /// Sets the endpoint's behaviour for this long. An instance with a TTL check stops its heartbeats.
    Fail(EndpointBehavior, Duration),
    /// Removes the instance from the catalog, bypassing its agent.
    RemoveFromCatalog,
    /// Writes the external node of this number, with a passing check.
    ExternalPassing(u8),
    /// Writes the external node of this number, with a critical check.
    ExternalCritical(u8),
    /// Removes the external node.
    ExternalGone(u8),
    /// Sends a method, a path and a body, or `-` for none. Both may have placeholders such as `$session(2)`.
    Request(Verbatim, Verbatim, Verbatim),
    /// Follows a path for this long, by blocking queries or as a stream.
    Follow(Verbatim, Duration),
    /// Resolves a name by DNS.
    Resolve(Verbatim),
}

words!(Op, "an operation";
    "put" => Put(key), "cas" => Cas(key), "get" => Get(key), "get-consistent" => GetConsistent(key), "get-stale" => GetStale(key),
    "delete" => Delete(key), "delete-cas" => DeleteCas(key), "list" => List, "keys" => Keys, "watch" => Watch(key "for", wait),
    "write-together" => WriteTogether(keys), "read-together" => ReadTogether(keys), "clear" => Clear,
    "put-brief" => PutBrief(key "ttl", ttl), "put-rare" => PutRare,
    "save" => Save, "save-stale" => SaveStale, "restore" => Restore, "restore-damaged" => RestoreDamaged,
    "lock" => Lock(lock "ttl", ttl "lock-delay", delay, end), "keep-alive" => KeepAlive,
    "register" => Register(tag), "deregister" => Deregister, "maintenance-on" => MaintenanceOn, "maintenance-off" => MaintenanceOff,
    "fail" => Fail(behavior "for", lasts), "remove-from-catalog" => RemoveFromCatalog,
    "external-passing" => ExternalPassing(node), "external-critical" => ExternalCritical(node), "external-gone" => ExternalGone(node),
    "request" => Request(method, path, body), "follow" => Follow(path "for", lasts), "resolve" => Resolve(name),
);

impl Op {
    /// The keys that the operation names.
    pub fn keys(&self) -> &[Arc<str>] {
        match self {
            Op::Put(key) | Op::Cas(key) | Op::Delete(key) | Op::DeleteCas(key) => {
                std::slice::from_ref(key)
            }
            Op::Get(key) | Op::GetConsistent(key) | Op::GetStale(key) | Op::Watch(key, _) => {
                std::slice::from_ref(key)
            }
            Op::WriteTogether(keys) | Op::ReadTogether(keys) => keys,
            _ => &[],
        }
    }
}

/// The `Behavior` of a session: its effect on locked keys when it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionEnd {
    /// The locks are released.
    Release,
    /// The keys are deleted.
    Delete,
}

words!(SessionEnd, "a session's behavior"; "release" => Release, "delete" => Delete);
