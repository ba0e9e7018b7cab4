//! Every invariant. It generates `docs/internals/invariants.md`, and says which must have judged something.

/// An invariant's entry in the table.
pub struct Invariant {
    /// As violations and counts name it.
    pub id: &'static str,
    /// What must hold.
    #[cfg_attr(not(test), expect(dead_code, reason = "a test writes the page"))]
    statement: &'static str,
    /// Whether a planted fault or a unit test shows that it can fail.
    #[cfg_attr(not(test), expect(dead_code, reason = "a test writes the page"))]
    is_proven: bool,
}

const fn proven(id: &'static str, statement: &'static str) -> Invariant {
    Invariant {
        id,
        statement,
        is_proven: true,
    }
}

const fn unproven(id: &'static str, statement: &'static str) -> Invariant {
    Invariant {
        id,
        statement,
        is_proven: false,
    }
}

#[rustfmt::skip]
/// Every invariant.
pub const INVARIANTS: &[Invariant] = &[
    proven("R1-election-safety", "at most one server leads a term"),
    proven("R2-one-vote", "a server votes for one candidate in a term, even across restarts"),
    proven("R3-log-matching", "all servers have the same command at each index"),
    proven("R4-leader-completeness", "a new leader has every committed entry"),
    proven("R5-state-machine-safety", "all servers have the same state at each index"),
    proven("R6-durable-quorum", "an entry that is applied is on the simulated disks of a quorum of the voters"),
    proven("R7-commit-stays", "a committed entry is never dropped"),
    proven("R8-monotonic", "terms and indexes never decrease"),
    proven("R9-acknowledged-is-committed",
        "an acknowledged write is committed. It is judged once the log is quiet, and a loss is dated at the next \
         election"),
    proven("R10-voters-overlap",
        "the quorums before and after a membership change overlap, and a leader's first entry does not change the \
         voters"),
    proven("R11-snapshot-is-the-log",
        "a snapshot equals the result of applying the log up to its index, ACL rows included"),
    proven("R12-liveness",
        "after the faults there is one leader within 4 s, requests succeed within 10 s, and states converge within \
         30 s"),
    proven("R13-one-may-die", "three voters tolerate any one failure"),
    proven("R14-leader-stays", "every election but the first has a cause in a fault or in an operator's step"),
    proven("R15-quorum-margin",
        "a change of the voters leaves a live quorum, promotes no dead server and no read replica, and removes none that had no fault"),
    unproven("R16-configuration-kept", "a snapshot carries the last Raft configuration that it covers"),
    unproven("R17-servers-converge",
        "after the members have changed, Raft's configuration and autopilot's report list exactly the servers that \
         run as voters"),
    proven("R18-no-false-alarm",
        "a server reports a differing state, a corrupt entry, a damaged file or a lost log only if a fault has \
         caused it"),
    proven("R19-quorum-makes-progress",
        "a healed quorum commits writes within 10 s, while the faults of the other servers last"),
    unproven("R20-snapshot-round-trip", "restoring a snapshot of a state gives an equal state, in every table"),
    proven("R21-fallback-has-cause",
        "an agent retries a write, leaves a server, forwards a follower's read or needs a snapshot only for a cause"),
    proven("R22-one-founding", "a rebuilt server with `bootstrap_expect = 1` forms no second cluster"),
    proven("H1-acknowledged-is-kept",
        "after any recovery, an acknowledged write is in the state or in files that `salvage` reads. Only a write that \
         a forced revert has undone, and that no running server had, is exempt"),
    proven("H2-quorum-outranks-file", "a server ignores `peers.json` if an undisturbed quorum has a leader"),
    proven("H3-histories-stay-apart", "independent recoveries neither overwrite nor quarantine each other"),
    proven("H4-majority-elects",
        "a connected majority elects a leader within 10 s, if one of them has a log for which all may vote"),
    unproven("H5-deadlock-has-way-out",
        "servers that do not become one cluster report why, and following that advice makes them one"),
    proven("Q1-answer-by-the-model",
        "a response over HTTP or DNS is the [model's](#the-reference-model), filtered by the token's permissions, \
         in a state that its consistency mode allows. A server error needs an [exemption](#exemptions)"),
    proven("Q2-answer-at-its-index", "a response is the model's at the index that it names"),
    proven("Q3-index-never-back", "the index of a query never goes back"),
    proven("Q4-wakes-on-change", "a blocking query returns within 250 ms of a change to its result, and a stream sends it"),
    proven("Q5-write-by-the-log",
        "a write is in the log at most once, as it was sent, and its response is that entry's result"),
    proven("Q6-write-authorized",
        "a write is denied if and only if its token lacks a permission. Every command in the log is also authorized \
         against every other token"),
    proven("Q7-state-by-the-model", "the servers' states and replies are the model's, also in Raft snapshots and snapshot files"),
    proven("Q8-change-announced", "when the result of any query changes, its index rises and one of its topics fires"),
    proven("Q9-own-registrations",
        "an agent keeps what it has acknowledged of its own services and checks, also across a power loss, and the \
         catalog follows"),
    proven("Q10-members-in-catalog",
        "a member leaves the healthy results within 10 s of leaving and 30 s of dying; one with a path to a quorum \
         stays, even without UDP"),
    proven("Q11-timers",
        "TTLs and lock-delays end neither early nor late; time in which the leader was frozen does not count"),
    unproven("Q12-filter-by-the-rows", "`filter=` selects exactly the rows whose JSON meets its condition"),
    proven("Q13-state-within-budget", "the state stays within `limits.state_max_bytes`"),
    proven("Q14-outcome-is-true",
        "a write that is reported as `no-effect` or `rejected` never takes effect. No request that is not idempotent \
         does so twice, not even an operator's or one to another datacenter"),
    proven("Q15-headers-are-true",
        "the headers of a response are true: its error, its consistency mode, its leader, its fencing token and its \
         warning"),
    proven("N1-available",
        "while faults affect only nodes outside a quorum, requests through every client agent succeed within 10 s \
         plus transfer time. Only a write within 3 s of a fault's start or end may fail"),
    proven("N3-follower-catches-up", "followers catch up over the link with the lowest bandwidth"),
    proven("N4-deadline", "a request at a running agent ends by its deadline, whatever is wrong with the others"),
    proven("K1-linearizable", "default and consistent reads and all writes are linearizable"),
    proven("K2-real-time-order", "no result is older than one that returned before it was requested"),
    proven("K3-stale-order", "stale reads at one server process never go back"),
    proven("K4-index-honesty", "a read returns a value that was written, with its true indexes"),
    proven("K4-cas-honesty", "a compare-and-set takes effect exactly if its index matches"),
    proven("K6-at-most-once", "a write is applied at most once, and a refused one never"),
    proven("K6-one-state", "a transaction reads a single consistent state"),
    proven("K7-decided", "the linearizability search terminates, in scenarios that have no other checker"),
    proven("K8-fresh-proof", "a linearizable read without a lease waits for a round trip to a quorum that began after it arrived"),
    proven("B2-wait-ends", "a blocking query respects its timeout"),
    proven("B3-index-rises", "it returns early only with a higher index, after a change that concerns it"),
    proven("B8-restore-wakes", "a restore wakes all blocking queries"),
    proven("W1-stream-by-the-log", "a stream has every change once and in order"),
    proven("W2-gap", "it reports a gap only to a subscriber that has missed something"),
    proven("W3-read-anew", "a read after a gap includes everything up to the index at which the stream resumes"),
    proven("W4-arrival", "after the faults every change reaches every subscriber"),
    proven("W5-future", "a stream can be resumed at any index that was reached, and at no other"),
    proven("W6-alive", "an idle stream sends keep-alives"),
    proven("X1-local-promises", "no fault of a link or of another datacenter fails or delays a local request"),
    proven("X2-remote-answers",
        "a response from another datacenter matches its state at the returned index, and a write there is applied \
         at most once"),
    proven("X3-failover-passes", "failover never returns a critical instance"),
    proven("X4-acls-are-copies",
        "a secondary's ACLs always equal the primary's at some index, and eventually at the latest, also after a \
         restore"),
    proven("X5-wan-converges", "the WAN pool converges after a partition heals"),
    proven("X6-quick-answers",
        "requests to an unreachable datacenter fail fast, and one frozen server delays them only briefly"),
    proven("P1-healthy-instances",
        "while an instance passes, no connection through a proxy fails, or reaches one that has been critical for 1 \
         s (10 s after servers were cut off)"),
    proven("S1-archive-is-its-index", "a snapshot file is the state at its index"),
    proven("S2-restore", "a restore is atomic, and happens at most once"),
    proven("S3-state-by-the-log", "the final state matches the log, `LockIndex` included"),
    proven("L2-mutual-exclusion", "a write with an old fencing token is rejected"),
    unproven("L6-transactions-linearizable", "transactions are linearizable"),
    unproven("L10-quick-hand-over", "the lock of a killed `muster lock` is released immediately"),
    proven("L12-holder-exists", "a lock's holder exists at every index"),
    proven("L14-slot-after-lock-delay", "`muster lock` takes the lock or slot of a lost holder only after its lock-delay"),
    proven("C1-critical-leaves", "a critical instance is removed from all results within the time limit"),
    proven("C2-living-stays", "a live instance is never hidden"),
    proven("C3-catalog-is-union", "the catalog converges to the agents' registrations"),
    proven("C4-registration-kept", "agents lose no registration"),
    proven("C5-ttl-on-time", "a TTL check expires neither early nor late"),
    proven("C7-index-rises", "it never sees an older state"),
    proven("C8-own-rows", "an agent changes only its own rows"),
    proven("C9-rows-have-owners", "at every index the node and instance that a row refers to exist"),
    proven("C10-one-name", "a node ID has one name"),
    proven("C11-no-ghost", "deregistered rows do not reappear"),
    proven("C12-thresholds", "the thresholds of a check are exact"),
    proven("C13-deregistered-in-time", "`deregister_critical_service_after` is exact"),
    proven("C14-agents-by-the-model",
        "an agent's endpoints, the catalog, DNS and the handlers of watches converge to the [model of the \
         agents](#the-reference-model): within 10 s, or 150 s after a fault"),
    proven("D1-names-agree", "DNS answers match the catalog"),
    proven("D1-what-runs", "the containers that run are registered, and no others"),
    proven("D2-critical-unnamed", "DNS answers contain no critical instance"),
    proven("D3-max-stale", "DNS answers are no older than `max_stale`"),
    unproven("D4-recursors", "no invalid response from a recursor is forwarded"),
    proven("F1-writes-come-back", "after a full disk, writes resume"),
    proven("F2-cut-log-is-refused", "a truncated log prevents the startup of a sole server"),
    proven("F3-starts-again", "a torn tail after a power loss does not"),
    unproven("F4-acknowledged-is-kept", "on a full disk nothing acknowledged is lost"),
    unproven("F5-reads-go-on", "on a full disk reads continue"),
    proven("F6-vote-is-durable",
        "a vote is durable, with its term, before it is granted, and a leader's own before it leads"),
    proven("F7-failed-sync-stops", "a failed sync stops the log"),
    proven("F8-new-disk-new-server", "a server with an empty disk is a new server"),
    unproven("F10-synced-before-rename",
        "a temporary file is synced before it is renamed, unless it holds the status of a check"),
    unproven("F11-log-by-the-model",
        "after a crash, the log is as it was after one of its records, and no older than the last that it reported \
         durable"),
    proven("F12-damage-is-repaired",
        "within 150 s of the faults every server runs, votes and has caught up, no state differs, and no damage is \
         left in a newest snapshot or in the entries after it"),
    unproven("F13-starts-after-damage",
        "a damaged agent then starts again as the same node, or names the file to restore"),
    proven("F15-backup-recovers",
        "recovery from a server's continuous backup, or from its shipped copies, to a random index or time gives the \
         state at that point, and after the faults every server's backup catches up"),
    proven("F16-claims-are-true",
        "when a server reports a repair, its disk shows it, and a rebuilt log has every committed entry of the old one"),
    proven("F17-deletes-go-on", "a delete of keys, in any spelling, passes a full state, and a full disk with a spare segment"),
    proven("G2-slow-member-doubts-itself", "a slow member causes no live member to be declared dead"),
    proven("G4-living-stay-alive", "nor does one that was cut off"),
    proven("G6-no-resurrection", "stale gossip revives no member and lowers no incarnation"),
    proven("G7-membership-converges", "membership converges after the faults"),
    unproven("G8-new-keys-part-nobody", "after a rotation every member has the new gossip key, and no other"),
    proven("G9-never-in-clear", "with a gossip key or TLS, nothing is sent in plaintext"),
    proven("G10-packets-fit", "datagrams fit the MTU"),
    proven("G11-events-once", "an event is delivered once, even across a restart, and not to a later member"),
    proven("G12-answers-count-once", "a query gets one response per member, none late"),
    unproven("G13-lone-accuser-waits", "a suspicion that no other member confirms lasts its longest time"),
    unproven("G14-reaped-in-time", "a member that left is listed for 24 hours, and a failed one for 72"),
    unproven("I1-never-open", "a `-secure` agent never serves a caller without a token"),
    proven("I2-single-use", "a join token admits one node"),
    unproven("I3-one-ca", "one bootstrap makes one CA"),
    unproven("I4-revoked-within-a-second", "a revoked agent is refused within a second"),
    unproven("I5-secure-makes-progress", "joins and CA rotations finish after the faults"),
    proven("I6-returns-unaided",
        "an agent that the operator has not removed is served again without help, whatever it has missed"),
    proven("I7-revoked-learns-nothing", "a revoked node's disk gets no secret that was made after it was cut off"),
    proven("I8-identities-by-the-model", "the CA's root, revocations, enrollments and join tokens change only by their commands, and a restore keeps them. No spent or expired join token admits a node"),
    proven("I9-agent-tokens-follow", "an agent token lasts as long as its enrollment, also across a restore, unless it is deleted. It never comes back afterwards"),
    proven("V1-instances-stay", "during a migration no healthy instance disappears from either cluster"),
    unproven("V2-lock-stays", "a lock keeps its holder"),
    unproven("V3-migration-makes-progress", "every step finishes, and ACLs keep their rights"),
    proven("V4-fence-loses-nothing", "what the old cluster acknowledged before its write block is kept"),
    unproven("V5-same-responses", "forwarding, the switch and a snapshot in Consul's format change no response"),
    proven("V6-acls-are-original", "a client of Muster never reads the rights that the write block has reduced"),
    proven("V7-takeover-needs-evidence", "a takeover is refused while a server of the old cluster runs, even one that Muster cannot use"),
    unproven("Y1-faults-are-named",
        "`doctor` and `explain` name a fault while it lasts, report nothing after it, and agree with DNS and locks"),
    unproven("Y2-auto-join-forms", "agents that join through a failing cloud API form one cluster"),
    proven("Y3-rows-by-the-objects",
        "the rows of `muster kubernetes sync` converge to the API server's objects within 120 s, and no other row \
         changes. A restart writes nothing, and a second cluster is refused"),
    proven("Y4-mapped-rows-stay", "that sync removes an instance only after a change of its own objects"),
    proven("J1-one-cluster", "exactly one cluster forms, and not before `bootstrap_expect` servers are there"),
    unproven("J2-replaced-in-time", "a dead node's name soon becomes reusable"),
    proven("J3-living-keep-their-names", "a live node's name never does"),
    proven("J4-everyone-comes-back", "a node that left, was removed or lost its disk can rejoin, and every change of the voters ends"),
    unproven("J5-node-is-its-disk", "a node's identity follows its disk"),
    proven("J6-clusters-stay-apart", "two clusters keep their own voters, members, nodes and keys"),
    proven("J7-clone-takes-nothing", "a clone never replaces an original that answers, nor makes it leave"),
    proven("U1-blocked-gossip", "a node that only gossip has lost stays healthy, unless it has lost its address"),
    unproven("U2-noisy-neighbour", "a flood of writes delays neither a check result nor a bystander"),
    unproven("U3-death-without-leader", "a new leader soon hides a dead node"),
    unproven("U4-slow-reader", "an agent on a slow link delays nobody else's large reads"),
    unproven("U5-hung-disk", "an agent whose disk hangs stays a member and answers DNS"),
    proven("U6-bystander-is-served",
        "while a crowd of abusive clients is the only fault, every other client is served within 2 s"),
    unproven("U7-disk-free-tasks",
        "no call to a disk runs on Raft's core, or on a task that serves requests, gossip or heartbeats"),
    proven("U8-stalled-storage", "whichever of the servers' disks hang, reads, renewals and DNS go on"),
    proven("U9-short-polls",
        "one poll of a task that serves requests, gossip or Raft visits at most 32 times the rows of a long list"),
    unproven("U10-results-within-ledger", "an agent's lists and forms exceed their capacity for at most 1 s"),
    proven("U11-health-by-evidence",
        "a live member's `serfHealth` passes within 5 s of gossip's recovery; no stall or pause of the leader fails a node \
         that is alive when it ends; in an outage a dead node's instances are left out"),
    unproven("O1-own-checks-count", "in an outage an agent applies its own check results"),
    unproven("O2-told-in-time", "watches resume promptly afterwards"),
    unproven("T1-one-bootstrap", "ACL bootstrap succeeds only once, and once more after a reset"),
    proven("T2-revoked-tokens-end", "a revoked token stops working"),
    unproven("T3-closed-stays-closed", "an unknown token never works"),
    unproven("T4-living-tokens-work", "a valid token works"),
    proven("T5-expired-tokens-go", "a token is refused from the moment at which it expires, and then deleted"),
    proven("T6-hidden-rows-change-nothing", "changes to hidden rows do not affect a token's responses"),
    unproven("T7-issuer-decides", "a login succeeds exactly if the issuer last vouched for its JWT"),
    unproven("T8-down-policy", "in an outage a known token follows `down_policy`, and a revoked one stays revoked"),
    proven("T9-cluster-owns-acl-mode",
        "no agent allows what the cluster denies, whatever its file says and also after a restart; a rollback opens all"),
    proven("E1-runbook-finishes",
        "once the faults are over, an abandoned [runbook](plans.md#runbooks) finishes within 120 s when it is repeated"),
    unproven("E2-older-release-reads", "an agent of the previous release never gets data in a format that it cannot read"),
    proven("E3-new-cluster-is-current", "a new cluster raises its format level before it registers a server"),
    proven("E4-finalize-waits", "an upgrade is finalized only after every voter has run the new release, even one that is down"),
    unproven("A1-answer-shape", "responses have Consul's format"),
    unproven("A2-writes-are-audited", "the audit log has a line for every answered write of a key, with its status"),
    proven("M1-no-panic", "there is no panic and no busy-looping task"),
    proven("M2-no-errors", "there is no error in a log unless the host failed"),
    proven("M3-nothing-left", "a stopped agent has no open listeners"),
];

/// The invariant that has taken over from a retired one, which older plan files may name. Any other `id` stays.
pub fn successor(id: &str) -> &str {
    match id {
        "K3-stale-honesty"
        | "L3-verify"
        | "L5-atomic"
        | "L7-key-refresh"
        | "L13-ended-stays-ended" => "Q1-answer-by-the-model",
        "B4-one-snapshot" | "C6-one-state" => "Q2-answer-at-its-index",
        "B1-no-lost-wake-up" | "C6-no-lost-wake-up" => "Q4-wakes-on-change",
        "L4-never-early" | "L4-not-late" | "L7-key-never-early" | "L7-key-not-late" => "Q11-timers",
        "L1-lock-by-the-log" | "L9-first-try" | "L11-lock-delay" => "Q7-state-by-the-model",
        "L8-dead-node-lets-go" => "Q10-members-in-catalog",
        "C6-woken-by-something" => "B3-index-rises",
        "N2-watch-survives" => "N1-available",
        "F9-damage-is-refused" => "R8-monotonic",
        "F14-reverted-voter-abstains" => "R4-leader-completeness",
        _ => id,
    }
}

#[cfg(test)]
mod tests {
    use super::INVARIANTS;
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    const HEAD: &str = "| ID | invariant |\n|---|---|\n";

    fn is_id(text: &str) -> bool {
        let Some((number, name)) = text.split_once('-') else {
            return false;
        };
        let digits = number.strip_prefix(|c: char| c.is_ascii_uppercase());

        digits.is_some_and(|digits| digits.parse::<u8>().is_ok())
            && name.chars().all(|c| c.is_ascii_lowercase() || c == '-')
            && !name.is_empty()
    }

    /// The IDs among the string literals of the code below `path`, without its tests and this table.
    fn ids_in(path: &Path) -> BTreeSet<String> {
        if path.ends_with("invariants/src/table.rs") || path.file_stem().unwrap() == "tests" {
            return BTreeSet::new();
        }
        if let Ok(entries) = fs::read_dir(path) {
            return entries.flat_map(|it| ids_in(&it.unwrap().path())).collect();
        }

        let text = fs::read_to_string(path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let ids = code.split('"').filter(|part| is_id(part));
        ids.map(str::to_owned).collect()
    }

    #[test]
    fn the_table_has_exactly_the_ids_of_the_code() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let sources = [
            "checker/src/witness",
            "invariants/src",
            "plan/src",
            "record/src",
            "src",
            "world/src",
        ];
        let in_code: BTreeSet<String> = sources
            .iter()
            .flat_map(|dir| ids_in(&root.join(dir)))
            .collect();
        let in_table: BTreeSet<String> = INVARIANTS.iter().map(|it| it.id.to_owned()).collect();

        assert_eq!(&in_code ^ &in_table, BTreeSet::new());
        assert_eq!(in_table.len(), INVARIANTS.len());
    }

    #[test]
    fn the_page_has_the_table() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/invariants.md");
        let page = fs::read_to_string(&path).unwrap();
        let (before, rest) = page.split_once(HEAD).unwrap();
        let (_, after) = rest.split_once("\n\n").unwrap();

        let mut current = format!("{before}{HEAD}");
        for invariant in INVARIANTS {
            let star = if invariant.is_proven { "" } else { "\\*" };
            current += &format!("| {}{star} | {} |\n", invariant.id, invariant.statement);
        }
        current += &format!("\n{after}");

        if std::env::var_os("UPDATE_DOCS").is_some() {
            fs::write(path, current).unwrap();
        } else {
            assert!(
                page == current,
                "docs/internals/invariants.md is out of date. Run: UPDATE_DOCS=1 cargo test -p sim-invariants table"
            );
        }
    }
}
