//! Cost is proportional to the change: the benchmarks of `benches/growth/` at small sizes, checked by memory and work
//! counters only.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes live on the real clock"
)]

#[path = "../benches/growth/agent.rs"]
mod agent;
#[path = "../benches/growth/bystander.rs"]
#[expect(dead_code, reason = "no test judges a time")]
mod bystander;
#[path = "../benches/growth/dimensions.rs"]
mod dimensions;

use std::time::Duration;

#[test]
#[ignore = "long tier"]
fn ten_times_as_much_takes_no_more_for_each_unit_or_change() {
    for dimension in dimensions::DIMENSIONS {
        let [small, large] = dimension.measure(
            [1, 10].map(|factor| dimension.base.min(2_000) * factor),
            1,
            100,
        );
        let report = format!("{}: {small:?} at 1x, {large:?} at 10x", dimension.name);
        // Few units may fit into memory that the process had already.
        assert!(large.memory <= 1.3 * small.memory.max(4_096.0), "{report}");
        // Every 10 s a server scans all of a client agent's subscriptions, which may happen twice during the
        // measurement.
        assert!(
            large.change.rows <= 1.3 * small.change.rows + 10.0,
            "{report}"
        );
        assert!(
            large.change.bytes <= 1.3 * small.change.bytes
                && large.change.entries <= 1.3 * small.change.entries,
            "{report}"
        );
        assert!(
            dimension.name != "watchers" || large.memory <= 12.0 * 1_024.0,
            "{report}"
        );
    }
}

#[test]
fn a_large_prefix_goes_at_once_beside_a_reader() {
    let found = bystander::delete_prefix(20_000, Duration::ZERO);
    assert!(
        found.cost.rows == 0.0 && found.cost.entries < 10.0,
        "{found:?}"
    );
}

#[test]
#[ignore = "long tier"]
fn watchers_share_one_answer_wherever_they_ask() {
    for (path, at_client) in [
        ("/v1/health/service/web", false),
        ("/v1/health/service/web", true),
        ("/v1/catalog/service/web", true),
    ] {
        let found = bystander::change_watched(600, 100, path, at_client);
        assert!(found.answer > 600 * 300, "{path}: {found:?}");
        assert!(
            found.cost.rows <= 3.0 * 600.0 && found.cost.bytes <= 3.0 * found.answer as f64,
            "{path}: {found:?}"
        );
    }
}

#[test]
#[ignore = "long tier"]
fn a_change_after_a_quiet_time_costs_no_scan_and_each_token_keeps_its_own_rows() {
    let (server, token) = dimensions::server_with_acls();
    server.put_all(2_000, |number| dimensions::instance("s0", number, 1));
    let client = agent::Agent::start(&[
        "-retry-join",
        &server.address,
        "-hcl",
        r#"acl { enabled = true, tokens { default = "root" } }"#,
    ]);
    let paths = [&token[..], "token=root"]
        .map(|token| format!("/v1/health/service/s0?cached&filter=Service.Port==2&{token}"));
    let index = server.connect().get(&paths[1]).index;
    let mut watchers = [&server, &client]
        .map(|agent| agent.open_watchers(2, |number| format!("{}&index={index}", paths[number])));

    // On a busy host the first evaluations could otherwise last into the measurement.
    for agent in [&server, &client] {
        for path in &paths {
            agent.connect().get(path);
        }
    }

    // Unreferenced results are evicted after two seconds.
    std::thread::sleep(Duration::from_secs(3));
    [&server, &client]
        .into_iter()
        .for_each(agent::Agent::settle);
    let mut at_client = agent::Usage::default();
    let at_server = server.cost_of(1, |_| {
        at_client = client.cost_of(1, |_| {
            // First one that only the second token may see.
            for (number, watcher) in [(1_000, 1), (0, 0)] {
                server.connect().put(dimensions::instance("s0", number, 2));
                for pair in &mut watchers {
                    let found: serde_json::Value =
                        serde_json::from_slice(&pair[watcher].receive().ok().body).unwrap();
                    assert!(
                        found[0]["Service"]["ID"] == format!("s0-{number}") && found[1].is_null(),
                        "{found}"
                    );
                }
            }
        });
    });
    assert!(
        at_server.rows < 1_000.0 && at_client.rows < 1_000.0,
        "{at_server:?} {at_client:?}"
    );
}

#[test]
fn a_template_does_not_multiply_a_long_name() {
    for bytes in [1_000, 60_000] {
        let found = bystander::ask_template("^g(.*)$", bytes);
        assert!((1..100_000).contains(&found.answer), "{found:?}");
    }
}

/// The ID of the thread that uses the most CPU time during `work`.
fn busiest_thread(agent: &agent::Agent, work: impl FnOnce()) -> u64 {
    let before = agent.micros_by_thread();
    work();
    let had = |thread| {
        before
            .iter()
            .find(|(other, _)| *other == thread)
            .map_or(0.0, |(_, micros)| *micros)
    };
    let used = agent
        .micros_by_thread()
        .into_iter()
        .map(|(thread, micros)| (micros - had(thread), thread));
    used.max_by(|one, other| one.0.total_cmp(&other.0))
        .unwrap()
        .1
}

#[test]
fn a_regular_expression_runs_on_no_worker_thread() {
    let server = agent::Agent::server();
    bystander::register_long_outputs(&server, 24);
    let client = agent::Agent::client_of(&server);
    let copied = "/v1/health/service/web?cached&filter=Checks.";
    for (agent, path) in [
        (&server, "/v1/health/checks/web?filter="),
        (&server, "/v1/agent/checks?filter="),
        (&client, copied),
    ] {
        let mut reader = agent.connect();
        // Workers have no name of their own, and need not be the oldest threads.
        let mut thread_of = |path: &str, times| {
            busiest_thread(agent, || (0..times).for_each(|_| drop(reader.get(path))))
        };
        let worker_before = thread_of("/v1/kv/bystander", 300);
        let filtering = thread_of(&bystander::slow_filter(path, 0), 1);
        let worker_after = thread_of("/v1/kv/bystander", 300);

        // A worker that calls the disk gives its role to another thread, and may be a side thread afterwards.
        assert_ne!([worker_before, worker_after], [filtering; 2], "{path}");
    }
}

#[test]
fn the_log_is_synced_by_its_own_thread() {
    let server = agent::Agent::server();
    let switches = || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", server.process.id()))
            .unwrap()
            .flatten();
        let mut statuses =
            threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok());
        let status = statuses
            .find(|status| status.starts_with("Name:\tlog-sync\n"))
            .expect("the first write has started it");
        let counts = status
            .lines()
            .filter_map(|line| line.split_once("voluntary_ctxt_switches:"));
        counts
            .map(|(_, count)| agent::first_number(count))
            .sum::<f64>()
    };
    let (before, mut writer) = (switches(), server.connect());
    for _ in 0..100 {
        writer.call("PUT", "/v1/kv/key", "value").ok();
    }
    assert!(switches() > before, "the thread has not run");
}
