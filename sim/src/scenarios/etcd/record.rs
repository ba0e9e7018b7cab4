//! The correctness bugs of etcd 3, from its own reports, and two complaints about its leases.

use super::{Bug, Counterpart, Runs, on_short_logs, under};
use sim_plan::ScenarioOverrides;
use sim_plan::fault_kind::FaultKind::{
    Clock, Delay, DiskFull, Freeze, Loss, OneWay, Partition, PowerLoss, ProcessCrash,
};

/// The bugs, sorted by issue number.
pub const RECORD: &[Bug] = &[
    Bug {
        number: 12_528,
        what: "a leader that had stepped down went on revoking leases",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-12528",
            scenario: "locks",
            overrides: under(&[Partition, OneWay, Delay]),
            checked_by: &["Q11-timers", "L2-mutual-exclusion"],
            about: "partitioned leaders: a deposed one expires no session and no key",
        }),
    },
    Bug {
        number: 13_766,
        what: "members diverged after a crash under load",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-13766",
            scenario: "chaos",
            overrides: under(&[ProcessCrash, PowerLoss]),
            checked_by: &["R5-state-machine-safety", "R3-log-matching", "R12-liveness"],
            about: "crashes and power losses under load: state digests are equal at every index",
        }),
    },
    Bug {
        number: 14_370,
        what: "a cluster of one member lost an acknowledged write in a crash",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-14370",
            scenario: "chaos",
            overrides: ScenarioOverrides {
                servers: Some(1),
                kinds: &[ProcessCrash, PowerLoss, DiskFull],
                ..ScenarioOverrides::NONE
            },
            checked_by: &[
                "R9-acknowledged-is-committed",
                "K2-real-time-order",
                "linearizability",
            ],
            about: "a single server whose disk loses or tears unsynced writes: no acknowledged write is lost",
        }),
    },
    Bug {
        number: 14_571,
        what: "with auth enabled, a restored member diverged from the others",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-14571",
            scenario: "tokens",
            overrides: crate::scenarios::tokens::OVERRIDES,
            checked_by: &["R11-snapshot-is-the-log"],
            about: "servers restart and install snapshots while ACLs change: each snapshot has the tokens, policies and roles of its index",
        }),
    },
    Bug {
        number: 14_685,
        what: "a crash while the file was defragmented lost data",
        counterpart: Counterpart::None(
            "nothing is defragmented: the state lies in memory, and segments of the log are removed whole",
        ),
    },
    Bug {
        number: 15_220,
        what: "a watch got a progress notification before the events that it covered",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-15220",
            scenario: "changes",
            overrides: under(&[Delay, Loss, Freeze]),
            checked_by: &["W1-stream-by-the-log"],
            about: "keep-alives on slow streams: none is ahead of the events sent",
        }),
    },
    Bug {
        number: 15_247,
        what: "a leader whose disk stalled revoked every lease when it resumed",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-15247",
            scenario: "locks",
            overrides: under(&[Freeze]),
            checked_by: &["Q11-timers", "L2-mutual-exclusion"],
            about: "frozen leaders: sessions that could not be renewed meanwhile do not expire",
        }),
    },
    Bug {
        number: 15_271,
        what: "after a partition a watch went back in time",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-15271",
            scenario: "changes",
            overrides: under(&[Partition, OneWay]),
            checked_by: &["W1-stream-by-the-log"],
            about: "followers of partitioned servers that reconnect to another one: no older event is sent",
        }),
    },
    Bug {
        number: 17_247,
        what: "a resumed watch received events twice",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-17247",
            scenario: "changes",
            overrides: under(&[ProcessCrash, PowerLoss]),
            checked_by: &["W1-stream-by-the-log"],
            about: "followers whose server dies: they resume elsewhere after the last event",
        }),
    },
    Bug {
        number: 17_529,
        what: "a starved watch lost events",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-17529",
            scenario: "changes",
            overrides: on_short_logs(&[Freeze, Delay]),
            checked_by: &["W1-stream-by-the-log", "W2-gap", "W4-arrival"],
            about: "slow followers of frozen servers: missed events are reported as a gap",
        }),
    },
    Bug {
        number: 17_780,
        what: "after a crash during compaction the revision went down",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-17780",
            scenario: "chaos",
            overrides: on_short_logs(&[ProcessCrash, PowerLoss, DiskFull]),
            checked_by: &[
                "R8-monotonic",
                "K3-stale-order",
                "B3-index-rises",
                "R5-state-machine-safety",
            ],
            about: "crashes during snapshots and log compaction: no index goes down",
        }),
    },
    Bug {
        number: 18_055,
        what: "two snapshots close to each other made a member panic",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-18055",
            scenario: "changes",
            overrides: on_short_logs(&[ProcessCrash, Partition]),
            checked_by: &[
                "panic",
                "R5-state-machine-safety",
                "S1-archive-is-its-index",
            ],
            about: "snapshots written, sent, fetched and restored all at once",
        }),
    },
    Bug {
        number: 18_089,
        what: "a watch lost the event of a deletion at the very revision that was compacted",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-18089",
            scenario: "changes",
            overrides: on_short_logs(&[ProcessCrash]),
            checked_by: &["W1-stream-by-the-log", "W2-gap", "W3-read-anew"],
            about: "followers positioned exactly where the change history of a restarted server begins",
        }),
    },
    Bug {
        number: 18_667,
        what: "members diverged after a transaction that read a compacted revision",
        counterpart: Counterpart::None(
            "a transaction cannot read past revisions, and the change history is not replicated state",
        ),
    },
    Bug {
        number: 19_179,
        what: "a watch lost deletions while revisions were compacted",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-19179",
            scenario: "changes",
            overrides: on_short_logs(&[Clock, ProcessCrash]),
            checked_by: &["W1-stream-by-the-log", "W2-gap", "W3-read-anew"],
            about: "clocks jump ahead, so that the whole change history expires at once",
        }),
    },
    Bug {
        number: 20_221,
        what: "a watch from a future revision received older events (twice: the first fix missed a case)",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-20221",
            scenario: "changes",
            overrides: under(&[Partition, ProcessCrash, Freeze]),
            checked_by: &["W1-stream-by-the-log", "W5-future"],
            about: "followers that resume at a future index are rejected, or receive only later events",
        }),
    },
    Bug {
        number: 20_271,
        what: "a page of the data file was used after it had been freed",
        counterpart: Counterpart::None(
            "there is no file of pages: the state is rebuilt from a snapshot and a checksummed log",
        ),
    },
    Bug {
        number: 20_418,
        what: "a member that had stalled served a stale linearizable read",
        counterpart: Counterpart::Runs(Runs {
            name: "etcd-20418",
            scenario: "chaos",
            overrides: under(&[Freeze]),
            checked_by: &["K2-real-time-order", "linearizability"],
            about: "leaders freeze and resume: no default or consistent read is stale",
        }),
    },
];
