//! The commands and their flags.

use super::args::{Args, Flag};
use super::{
    Exit, Failure, check, determinism, etcd, gossip, live, mass_restart, planted, rare,
    regressions, replay, run, search, serve, shrink, speed, what_if,
};

pub struct Command {
    pub name: &'static str,
    /// Positional arguments, as shown in help.
    pub words: &'static str,
    pub about: &'static str,
    /// The arguments of the example in help.
    pub example: &'static str,
    pub flags: &'static [Flag],
    pub run: fn(&Args) -> Result<Exit, Failure>,
}

const SEEDS: Flag = Flag {
    name: "seeds",
    value: "A..B",
    about: "Seeds to run, excluding B. --seed N runs one.",
};
const FIRST: Flag = Flag {
    name: "first",
    value: "N",
    about: "Run these seeds (a,b) before the others.",
};
const SCENARIO: Flag = Flag {
    name: "scenario",
    value: "NAME",
    about: "Scenario to run. Several (a,b), `all` or `mix` alternate by seed. `help scenarios` lists them.",
};
const PLANT: Flag = Flag {
    name: "plant",
    value: "FAULT",
    about: "Enable a deliberate bug that the runs should detect, or `none`. `help bugs` lists them.",
};
const ONLY: Flag = Flag {
    name: "only",
    value: "FAULT",
    about: "Inject only these kinds of faults (a,b). `help faults` lists them.",
};
const WITHOUT: Flag = Flag {
    name: "without",
    value: "FAULT",
    about: "Omit these kinds of faults. The others keep their times.",
};
const JOBS: Flag = Flag {
    name: "jobs",
    value: "N",
    about: "Parallel runs. Default: the number of CPUs.",
};
const FORMAT: Flag = Flag {
    name: "format",
    value: "human|json",
    about: "Output format. json prints one object per line.",
};
const OUT: Flag = Flag {
    name: "out",
    value: "DIR",
    about: "Directory for plan files. Default: target/plans.",
};
const TRACE: Flag = Flag {
    name: "trace",
    value: "",
    about: "Print every packet, timer and disk operation.",
};
const SEED: Flag = Flag {
    name: "seed",
    value: "N",
    about: "Run a single seed.",
};
const FOR: Flag = Flag {
    name: "for",
    value: "TIME",
    about: "Stop after this much wall-clock time, such as 5m.",
};
const UNTIL: Flag = Flag {
    name: "until",
    value: "TIME",
    about: "Stop at this simulated time, without the final checks.",
};
const LOG: Flag = Flag {
    name: "log",
    value: "NODE=LEVEL",
    about: "Print the logs of these nodes, such as node3=debug,all=warn.",
};

const HTML: Flag = Flag {
    name: "html",
    value: "FILE",
    about: "Write an HTML timeline that marks the violation.",
};
const BUDGET: Flag = Flag {
    name: "budget",
    value: "STEPS",
    about: "Step limit of the linearizability search. Default: about 250000000.",
};
const STALE_READS: Flag = Flag {
    name: "stale-reads",
    value: "allowed|strict",
    about: "strict: stale reads must be linearizable too. Default: allowed.",
};

const OF_HISTORY: &[Flag] = &[
    HTML,
    BUDGET,
    Flag {
        name: "failed-cas",
        value: "ignored|refused",
        about: "refused: Jepsen's :fail of a :cas means that the comparison failed. Default: ignored.",
    },
    Flag {
        name: "initial",
        value: "[KEY=]VALUE",
        about: "The value that all keys, or one, begin with. May be repeated. Default: none.",
    },
    STALE_READS,
    FORMAT,
];

const COPIES: Flag = Flag {
    name: "copies",
    value: "N",
    about: "Copies of COMMAND, each at its own client agent. Default: one for each.",
};
const FINAL_CHECK: Flag = Flag {
    name: "check",
    value: "SHELL",
    about: "Runs at the end, while the copies still run. It must exit with 0.",
};
const CHECK_WITHIN: Flag = Flag {
    name: "check-within",
    value: "TIME",
    about: "Retry a failing --check every second for this long. Default: 0s.",
};
const LEADER_BEGINS: Flag = Flag {
    name: "leader-begins",
    value: "REGEX",
    about: "A line of output with which a copy begins to lead. Two leaders get a note.",
};
const LEADER_ENDS: Flag = Flag {
    name: "leader-ends",
    value: "REGEX",
    about: "A line with which it stops leading. Default: only its exit.",
};
const MAX_OVERLAP: Flag = Flag {
    name: "max-overlap",
    value: "TIME",
    about: "How long two copies may lead by their output. Default: 2s.",
};
const RECOVER_WITHIN: Flag = Flag {
    name: "recover-within",
    value: "TIME",
    about: "Time to recover after the last fault. Default: 30s, two TTLs and the lock-delay.",
};
const WARM_UP: Flag = Flag {
    name: "warm-up",
    value: "TIME",
    about: "The least time before the faults, which also wait for the program to settle. Default: 0s.",
};
const SERVED_SERVERS: Flag = Flag {
    name: "servers",
    value: "N",
    about: "Servers, without a file. Default: 3.",
};
const MAX_LAG: Flag = Flag {
    name: "max-lag",
    value: "TIME",
    about: "A run that falls further behind real time has no verdict. Default: 500ms.",
};
const SHRINK: Flag = Flag {
    name: "shrink",
    value: "",
    about: "Shrink a failure's regression file by reruns, and measure how often it fails.",
};
const RERUNS: Flag = Flag {
    name: "reruns",
    value: "N",
    about: "The runs of that measurement, with the faults and without. Default: 10.",
};

const OF_SERVE: &[Flag] = &[
    Flag {
        about: "Seeds to run, excluding B. --seed N runs one. Default: 0.",
        ..SEEDS
    },
    COPIES,
    FINAL_CHECK,
    CHECK_WITHIN,
    Flag {
        name: "restart",
        value: "POLICY",
        about: "Restart a copy that exits: no, after-lock-loss, on-failure or always. Default: no.",
    },
    LEADER_BEGINS,
    LEADER_ENDS,
    MAX_OVERLAP,
    RECOVER_WITHIN,
    Flag {
        name: "fail-on",
        value: "NOTE,...",
        about: "The notes that fail a run, or `all`. Default: none.",
    },
    Flag {
        about: "Duration of a run. Default: 1m or the file's, and 1h without COMMAND.",
        ..FOR
    },
    WARM_UP,
    SERVED_SERVERS,
    Flag {
        name: "clients",
        value: "N",
        about: "Client agents, without a file. Default: --copies, or 3.",
    },
    Flag {
        about: "Generate only these kinds of faults (a,b).",
        ..ONLY
    },
    Flag {
        about: "Generate all other kinds of faults.",
        ..WITHOUT
    },
    Flag {
        name: "no-faults",
        value: "",
        about: "Inject no faults.",
    },
    Flag {
        name: "port",
        value: "N",
        about: "The first agent's HTTP port. DNS is 100 higher. Default: free ports.",
    },
    MAX_LAG,
    SHRINK,
    RERUNS,
    Flag {
        about: "Parallel runs. Default: 1, because programs may use fixed ports.",
        ..JOBS
    },
    Flag {
        about: "Write the page of the first seed that does not pass, or else of the first.",
        ..HTML
    },
    Flag {
        about: "Directory for the pages, logs and files of runs. Default: target/serve.",
        ..OUT
    },
    Flag {
        value: "human|json|junit",
        ..FORMAT
    },
];

const OF_CLIENT: &[Flag] = &[
    Flag {
        name: "hazards",
        value: "NAME,...",
        about: "Run only these rows of the verdict. Default: all.",
    },
    Flag {
        name: "restart",
        value: "POLICY",
        about: "Restart a copy that exits: no, after-lock-loss, on-failure or always. Default: after-lock-loss.",
    },
    Flag {
        name: "fail-on",
        value: "NOTE,...",
        about: "The notes that fail a hazard. Default: all.",
    },
    COPIES,
    FINAL_CHECK,
    CHECK_WITHIN,
    LEADER_BEGINS,
    LEADER_ENDS,
    MAX_OVERLAP,
    RECOVER_WITHIN,
    WARM_UP,
    SERVED_SERVERS,
    MAX_LAG,
    SHRINK,
    RERUNS,
    Flag {
        name: "seed",
        value: "N",
        about: "The seed of the clusters. Default: 0.",
    },
    Flag {
        about: "The most clusters at once. Use 1 if the program has fixed ports. Default: 20.",
        ..JOBS
    },
    Flag {
        about: "Directory for the reports, pages and regression files. Default: target/serve.",
        ..OUT
    },
    Flag {
        value: "human|json|junit",
        ..FORMAT
    },
];

const OF_LIVE: &[Flag] = &[
    Flag {
        name: "http",
        value: "ADDRESS,...",
        about: "Agents of a running cluster: host:port or https://host:port.",
    },
    Flag {
        name: "start",
        value: "N",
        about: "Start a temporary cluster of N servers instead.",
    },
    Flag {
        name: "etcd",
        value: "",
        about: "Test etcd 3 instead of Consul's API.",
    },
    Flag {
        about: "Duration of the workload. Default: 1m.",
        ..FOR
    },
    Flag {
        name: "nemesis",
        value: "FAULT,...",
        about: "Faults to inject in turn: kill, freeze, or (with --start) partition and kill-all.",
    },
    Flag {
        name: "pid",
        value: "ID,...",
        about: "With --http: the processes that may be killed or paused.",
    },
    Flag {
        name: "binary",
        value: "PATH",
        about: "With --start: the server binary. Default: this program, or etcd.",
    },
    Flag {
        about: "With --start: enable a deliberate bug, such as unproven-reads.",
        ..PLANT
    },
    Flag {
        name: "workload",
        value: "NAME",
        about: "keys, transactions, locks, or discovery (watches, health and DNS). Default: keys.",
    },
    Flag {
        name: "dns",
        value: "ADDRESS,...",
        about: "For discovery: the DNS address of each agent of --http. Default: DNS is checked only with --start.",
    },
    Flag {
        name: "domain",
        value: "NAME",
        about: "For discovery: the DNS domain of the agents of --http. Default: consul.",
    },
    Flag {
        name: "notify-within",
        value: "TIME",
        about: "For discovery: how soon a watcher must get a change. Default: 5s.",
    },
    Flag {
        name: "hide-within",
        value: "TIME",
        about: "For discovery: how soon a failed instance must be hidden. Default: 1s.",
    },
    Flag {
        name: "resync-within",
        value: "TIME",
        about: "For discovery: how long failures are not judged after an election or an outage. Default: 0s.",
    },
    Flag {
        name: "show-within",
        value: "TIME",
        about: "For discovery: how soon an instance must be listed after its recovery or its agent's return. Default: 15s.",
    },
    Flag {
        name: "clients",
        value: "N",
        about: "Concurrent clients. Default: five per agent, and at least 15. For discovery, watchers: two per key and agent.",
    },
    Flag {
        name: "keys",
        value: "N",
        about: "Number of keys in use at a time. Default: 4, and for locks at least one per four clients.",
    },
    Flag {
        name: "rate",
        value: "N",
        about: "Requests per second, over all clients. Default: 500, and 200 for discovery.",
    },
    Flag {
        name: "timeout",
        value: "TIME",
        about: "Request timeout. Default: 2s.",
    },
    Flag {
        name: "prefix",
        value: "KEY",
        about: "Each check writes under a new prefix below this one. Default: muster-check.",
    },
    Flag {
        name: "token",
        value: "SECRET",
        about: "ACL token. Default: CONSUL_HTTP_TOKEN.",
    },
    Flag {
        name: "ca-file",
        value: "FILE",
        about: "CA certificate for https addresses. Default: CONSUL_CACERT.",
    },
    Flag {
        name: "client-cert",
        value: "FILE",
        about: "Client certificate for mTLS. Default: CONSUL_CLIENT_CERT.",
    },
    Flag {
        name: "client-key",
        value: "FILE",
        about: "Key of the client certificate. Default: CONSUL_CLIENT_KEY.",
    },
    Flag {
        name: "history",
        value: "FILE",
        about: "File for the recorded history. Default: a new one in the temporary directory.",
    },
    STALE_READS,
    HTML,
    BUDGET,
    FORMAT,
];

/// The commands that only `help --all` lists.
pub const FOR_MAINTAINERS: [&str; 9] = [
    "regressions",
    "planted",
    "rare",
    "determinism",
    "footprints",
    "gossip",
    "etcd",
    "speed",
    "storm",
];

/// In the order of `help`.
pub const COMMANDS: &[Command] = &[
    Command {
        name: "run",
        words: "[SEED|A..B]",
        about: "Run simulations and check invariants. Without a seed, uses fresh seeds.",
        example: "--for 5m --scenario locks --without power-loss",
        flags: &[
            SEEDS,
            SEED,
            FOR,
            SCENARIO,
            ONLY,
            WITHOUT,
            PLANT,
            TRACE,
            JOBS,
            Flag {
                value: "human|json|junit",
                ..FORMAT
            },
            OUT,
            Flag {
                name: "counters",
                value: "",
                about: "Print how often each kind of request, fault and rare path occurred.",
            },
            Flag {
                name: "checked",
                value: "",
                about: "Print how many observations each invariant has checked, and how many were exempt.",
            },
            Flag {
                name: "require-checked",
                value: "",
                about: "Fail if any invariant has checked nothing. It needs --scenario all.",
            },
            Flag {
                name: "require-floors",
                value: "",
                about: "Fail if faults, recovery paths or checked shares are below the gate's floors.",
            },
        ],
        run: run::run,
    },
    Command {
        name: "search",
        words: "",
        about: "Run fresh seeds on all cores, group the failures by cause, and shrink one of each.",
        example: "--for 1h",
        flags: &[
            FOR,
            Flag {
                about: "Scenarios to search (a,b). Default: all that generate their faults.",
                ..SCENARIO
            },
            ONLY,
            WITHOUT,
            PLANT,
            Flag {
                about: "The first seed. Default: a fresh one.",
                ..SEED
            },
            JOBS,
            FORMAT,
            Flag {
                about: "Directory of the search, from which it resumes. Default: target/search.",
                ..OUT
            },
        ],
        run: search::run,
    },
    Command {
        name: "plan",
        words: "FILE|SEED",
        about: "Print the plan of a seed (hosts, faults, operations) without running it.",
        example: "7 --scenario locks",
        flags: &[SEED, SCENARIO, ONLY, WITHOUT, PLANT],
        run: replay::plan,
    },
    Command {
        name: "replay",
        words: "FILE|SEED",
        about: "Run one plan and print its faults, elections and requests; with --html, a summary.",
        example: "7 --until 5s --log node3=debug",
        flags: &[
            SEED, UNTIL, LOG, TRACE, HTML, SCENARIO, ONLY, WITHOUT, PLANT, FORMAT,
        ],
        run: replay::replay,
    },
    Command {
        name: "shrink",
        words: "FILE|SEED",
        about: "Minimize a failing plan while it shows the same violation. Default time limit: 50 s.",
        example: "350 --plant unproven-reads --only freeze",
        flags: &[SEED, FOR, SCENARIO, ONLY, WITHOUT, PLANT, JOBS, FORMAT, OUT],
        run: shrink::run,
    },
    Command {
        name: "explain",
        words: "FILE|SEED",
        about: "Print the first violation of a run and the events that led to it.",
        example: "350 --plant unproven-reads --only freeze",
        flags: &[SEED, SCENARIO, ONLY, WITHOUT, PLANT],
        run: replay::explain,
    },
    Command {
        name: "regressions",
        words: "",
        about: "Run the regression plans. Each must pass, and fail with its bug planted.",
        example: "--format json",
        flags: &[
            Flag {
                name: "from",
                value: "DIR",
                about: "Directory of the plans. Default: sim/regressions.",
            },
            JOBS,
            FORMAT,
            OUT,
        ],
        run: regressions::run,
    },
    Command {
        name: "planted",
        words: "",
        about: "Check that every planted bug is detected, and write docs/internals/planted.md.",
        example: "--plant unproven-reads --seeds 0..20",
        flags: &[
            PLANT,
            SEEDS,
            Flag {
                name: "page",
                value: "FILE",
                about: "Where to write the table after a full run.",
            },
            JOBS,
            FORMAT,
            OUT,
        ],
        run: planted::run,
    },
    Command {
        name: "rare",
        words: "",
        about: "Check that a fixed set of seeds covers every rare code path (buggify point).",
        example: "--format json",
        flags: &[SEEDS, FIRST, JOBS, FORMAT, OUT],
        run: rare::run,
    },
    Command {
        name: "determinism",
        words: "",
        about: "Run each seed three times (serially, in parallel from its plan, in another process) and compare traces.",
        example: "--seeds 0..5",
        flags: &[SEEDS, SCENARIO],
        run: determinism::run,
    },
    Command {
        name: "footprints",
        words: "",
        about: "Print each seed's trace hash, to compare builds or hosts.",
        example: "--seeds 0..5 --scenario all",
        flags: &[SEEDS, SCENARIO],
        run: determinism::footprints,
    },
    Command {
        name: "gossip",
        words: "",
        about: "Simulate gossip with up to 1,000 members and check detection time, convergence and traffic.",
        example: "--scenario detect-30",
        flags: &[
            SEEDS,
            Flag {
                about: "Gossip scenario to run. Default: those with up to 1,000 members.",
                ..SCENARIO
            },
            JOBS,
            FORMAT,
        ],
        run: gossip::run,
    },
    Command {
        name: "play",
        words: "FILE|NAME",
        about: "Measure how a cluster with your zones and configuration behaves under faults.",
        example: "zone-cut --seeds 0..50",
        flags: &[
            SEEDS,
            Flag {
                name: "print",
                value: "",
                about: "Print the scenario file, as a template for your own.",
            },
            Flag {
                about: "Write an HTML timeline of the first seed.",
                ..HTML
            },
            JOBS,
            FORMAT,
        ],
        run: what_if::run,
    },
    Command {
        name: "serve",
        words: "[FILE|NAME] [-- COMMAND]",
        about: "Put a simulated cluster behind real ports, and test any program under its faults.",
        example: "--seeds 0..20 --fail-on all -- python3 worker.py",
        flags: OF_SERVE,
        run: serve::run,
    },
    Command {
        name: "check client",
        words: "[FILE] -- COMMAND",
        about: "Give a verdict on any Consul client: one simulated cluster for each hazard, all at once.",
        example: "-- python3 worker.py",
        flags: OF_CLIENT,
        run: serve::client::run,
    },
    Command {
        name: "check live",
        words: "",
        about: "Run a workload against a real cluster, optionally with faults, and check linearizability or service discovery.",
        example: "--http a:8500,b:8500,c:8500 --for 5m",
        flags: OF_LIVE,
        run: live::run,
    },
    Command {
        name: "check history",
        words: "FILE...",
        about: "Check recorded histories for linearizability: JSON lines, or Jepsen's EDN, JSON, log or store directory. `-` is standard input.",
        example: "jepsen.log --html verdict.html",
        flags: OF_HISTORY,
        run: check::run,
    },
    Command {
        name: "check",
        words: "FILE...",
        about: "Short for `check history`.",
        example: "history.jsonl --html verdict.html",
        flags: OF_HISTORY,
        run: check::run,
    },
    Command {
        name: "etcd",
        words: "",
        about: "Run the scenarios modelled on known etcd bugs.",
        example: "--seeds 0..2",
        flags: &[SEEDS, JOBS, FORMAT, OUT],
        run: etcd::run,
    },
    Command {
        name: "speed",
        words: "",
        about: "Measure simulated seconds per second of CPU time.",
        example: "--scenario steady",
        flags: &[SEEDS, SCENARIO, FORMAT],
        run: speed::run,
    },
    Command {
        name: "storm",
        words: "",
        about: "Restart all servers under 10,000 instances on 50 agents, and print the load on the leader.",
        example: "--seeds 0..1",
        flags: &[SEEDS, FORMAT],
        run: mass_restart::run,
    },
];
