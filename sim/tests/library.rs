//! The library as a user sees it. Most tests have one server and a plan of their own, to take little time.

use sim::http::{self, HttpError, Response};
use sim::{FaultKind, Simulation, Value, dns, fs, json, net, time};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SECOND: Duration = Duration::from_secs(1);

/// One server, one seed and no faults.
fn quiet() -> Simulation {
    Simulation::new()
        .servers(1)
        .faults([])
        .duration(Duration::ZERO)
        .recovery(SECOND)
        .seeds(0..1)
}

/// A plan file of 6 s for one host, `n101`.
fn plan(name: &str, statements: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("library-{name}.plan"));
    std::fs::write(
        &path,
        format!("scenario library\nservers n1\nusers n100,n101\nstorm 6s\n{statements}\n"),
    )
    .unwrap();
    path
}

async fn wait_until(seconds: f64) {
    time::sleep(Duration::from_secs_f64(seconds).saturating_sub(time::true_time())).await;
}

fn failure_of<F: Future<Output = sim::Result> + 'static>(
    program: impl Fn() -> F + Send + Sync + 'static,
) -> String {
    quiet().host("app", program).try_run().unwrap_err().message
}

#[test]
fn programs_and_health_checks_reach_a_programs_server_and_dns_finds_it() {
    let echo = |request: http::IncomingRequest| async move {
        let seen = json!([
            request.method(),
            request.path(),
            request.query("q"),
            request.header("X-In"),
            request.text()
        ]);
        Ok(Response::new(201, seen.to_string()).with_header("X-Out", 7))
    };
    let web = move || async move {
        let check = json!({"HTTP": format!("http://{}:81/", sim::address()), "Interval": "1s"});
        let service = json!({"Name": "web", "Address": sim::address(), "Port": 81, "Check": check});
        http::put("/v1/agent/service/register")
            .json(&service)
            .await?
            .error_for_status()?;
        http::serve(81, echo).await
    };
    let simulation = quiet()
        .client_agents(2)
        .config("dns_config", json!({"service_ttl": {"*": "7s"}}))
        .recovery(3 * SECOND);
    let check = || async {
        let response = http::request("PATCH", "http://web:81/a?q=1")
            .header("x-in", "in")
            .body("text")
            .await?;
        assert_eq!(
            (response.status(), response.header("X-OUT")),
            (201, Some("7"))
        );
        assert_eq!(
            response.json::<Value>()?,
            json!(["PATCH", "/a", "1", "in", "text"])
        );

        let (ip, a, srv) = (
            "10.0.0.101".parse()?,
            dns::a("web.service.consul.").await?,
            dns::srv("Web.service.consul").await?,
        );
        assert_eq!(
            Vec::from_iter(a.iter().map(|it| (it.ip, it.ttl))),
            [(ip, 7 * SECOND)]
        );
        assert_eq!(
            Vec::from_iter(srv.iter().map(|it| (it.ip, it.port, it.ttl))),
            [(Some(ip), 81, 7 * SECOND)]
        );
        assert_eq!(dns::srv("db.service.consul").await?, []);
        assert!(dns::a("example.com").await.is_err() && dns::a("a..consul").await.is_err());

        assert_eq!(
            (sim::agent(), sim::agents().join(" ")),
            ("n11".to_owned(), "n1 n11 n12".to_owned())
        );
        sim::use_agent("n12");
        assert_eq!(
            http::get("/v1/agent/self").await?.json::<Value>()?["Config"]["NodeName"],
            "n12"
        );
        Ok(())
    };
    simulation.host("web", web).finally(check).run();
}

#[test]
fn an_error_says_whether_the_request_may_have_had_an_effect() {
    let slow = || {
        http::serve(80, |_| async {
            time::sleep(2 * SECOND).await;
            sim::state(|handled: &mut u32| *handled += 1);
            Ok(Response::new(200, ""))
        })
    };
    let check = || async {
        let refused = http::put("http://slow:81/").await.unwrap_err();
        assert!(matches!(refused, HttpError::NotSent(_)) && !refused.may_have_had_effect());
        let late = http::put("http://slow/").timeout(SECOND).await.unwrap_err();
        assert!(matches!(late, HttpError::NoResponse(_)) && late.may_have_had_effect());
        time::sleep(2 * SECOND).await;
        assert_eq!(sim::state(|handled: &mut u32| *handled), 1);
        let missing = http::get("/v1/kv/missing")
            .await?
            .json::<Value>()
            .unwrap_err();
        assert!(
            matches!(missing, HttpError::Status { status: 404, .. })
                && !missing.may_have_had_effect()
        );
        for url in [
            "v1/kv/a",
            "/a b",
            "https://slow/",
            "http://nobody/",
            "http://slow:99999/",
            "",
            "*",
        ] {
            assert!(
                matches!(http::get(url).await, Err(HttpError::Invalid(_))),
                "{url}"
            );
        }
        assert!(matches!(
            http::get("/").header("a", "b\n").await,
            Err(HttpError::Invalid(_))
        ));
        assert!(matches!(
            http::request("G T", "/").await,
            Err(HttpError::Invalid(_))
        ));
        Ok(())
    };
    quiet().host("slow", slow).finally(check).run();
}

#[test]
fn a_partition_cuts_tcp_between_programs() {
    let greeter = || async {
        let listener = net::listen(7)?;
        loop {
            listener.accept().await?.0.write_u8(42).await?;
        }
    };
    let setup = || async {
        sim::spawn(async {
            for at in [2.0, 3.5, 5.0] {
                wait_until(at).await;
                let greeting = time::timeout(SECOND / 4, async {
                    net::connect("greeter:7").await?.read_u8().await
                })
                .await;
                sim::state(|seen: &mut Vec<Option<u8>>| {
                    seen.push(greeting.ok().map(Result::unwrap))
                });
            }
        });
        Ok(())
    };
    let check = || async {
        sim::state(|seen: &mut Vec<Option<u8>>| assert_eq!(*seen, [Some(42), None, Some(42)]));
        Ok(())
    };
    quiet()
        .setup(setup)
        .host("greeter", greeter)
        .finally(check)
        .plan(plan("tcp", "fault 3s for 1s isolate n101"))
        .run();
}

/// What the second start of a program finds of 20 synced files and of 20 others.
fn files_after(crash: &str) -> String {
    let program = || async {
        if sim::state(|has_started: &mut bool| std::mem::replace(has_started, true)) {
            let mut whole = [0, 0];
            for (number, directory) in (0..20).flat_map(|number| [(number, 0), (number, 1)]) {
                whole[directory] += u32::from(
                    fs::read_to_string(&format!("/{directory}/{number}"))
                        .await
                        .is_ok_and(|text| text == "ab"),
                );
            }
            return Err(format!(
                "{} synced, {}",
                whole[0],
                if whole[1] == 20 {
                    "all others"
                } else {
                    "some lost"
                }
            )
            .into());
        }
        fs::create_dir("0").await?;
        fs::create_dir("1").await?;
        fs::sync_dir(".").await?;
        for number in 0..20 {
            fs::write("0/new", "a").await?;
            fs::append("0/new", "b").await?;
            fs::sync("0/new").await?;
            fs::rename("0/new", &format!("0/{number}")).await?;
            fs::write(&format!("1/{number}"), "ab").await?;
        }
        assert_eq!(fs::list("0").await?.len(), 20);
        Ok(fs::sync_dir("0").await?)
    };
    quiet()
        .host("app", program)
        .plan(plan(crash, &format!("fault 3s for 1s crash n101 {crash}")))
        .try_run()
        .unwrap_err()
        .message
}

#[test]
fn a_program_starts_again_and_only_a_power_loss_takes_its_unsynced_files() {
    assert_eq!(
        files_after("process"),
        "app: returned an error: 20 synced, all others"
    );
    assert_eq!(
        files_after("power"),
        "app: returned an error: 20 synced, some lost"
    );
}

#[test]
fn clocks_drift_jump_and_pause() {
    let program = || async {
        let (began, wall, true_time) = (time::now(), time::wall(), time::true_time());
        time::sleep(SECOND / 2).await;
        assert_eq!((time::true_time() - true_time).as_millis(), 400);
        wait_until(4.5).await;
        assert_eq!(time::true_time().as_secs(), 5, "frozen until then");
        let jump = time::wall().duration_since(wall)? - (time::now() - began);
        assert_eq!(jump.as_secs_f64().round(), 60.0);
        Err("measured".into())
    };
    let faults = "drift n101 250000 ppm\nfault 2s for 1s wall-step n101 60000 ms\nfault 3s for 2.5s freeze n101";
    let failed = quiet()
        .host("app", program)
        .plan(plan("clocks", faults))
        .try_run()
        .unwrap_err();
    assert!(failed.message.ends_with("measured"), "{failed}");
}

#[test]
fn state_is_fresh_and_randomness_differs_for_each_seed() {
    let drawn = Arc::new(Mutex::new(std::collections::BTreeSet::new()));
    let theirs = drawn.clone();
    let check = move || {
        theirs.lock().unwrap().insert(sim::random(..));
        assert!(!sim::state(|is_used: &mut bool| std::mem::replace(
            is_used, true
        )));
        assert!(sim::random(5..=5) == 5 && (3..5).contains(&sim::random(3..5)));
        async { Ok(()) }
    };
    quiet().seeds(0..3).finally(check).run();
    assert_eq!(drawn.lock().unwrap().len(), 3);
}

#[test]
#[expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "what a user might write"
)]
fn the_clocks_and_hash_maps_of_std_are_simulated_too() {
    let program = || async {
        let began = std::time::Instant::now();
        time::sleep(SECOND / 2).await;
        let order: std::collections::HashSet<u32> = (0..50).collect();
        sim::log(format!("{:?} {order:?}", std::time::SystemTime::now()));
        Err(format!("after {} ms", began.elapsed().as_millis()).into())
    };
    assert_eq!(failure_of(program), "app: returned an error: after 500 ms");
}

#[test]
fn a_test_that_is_not_deterministic_fails_with_the_place_where_its_runs_part() {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let message = failure_of(|| async {
        sim::log(format!("run {}", RUNS.fetch_add(1, Ordering::Relaxed)));
        Ok(())
    });
    assert!(
        [
            "not deterministic",
            "app: run 0",
            "app: run 1",
            "sim::state"
        ]
        .iter()
        .all(|part| message.contains(part)),
        "{message}"
    );
}

#[test]
#[expect(clippy::disallowed_methods, reason = "what a user might write")]
fn tokio_and_threads_fail_with_advice() {
    let message = failure_of(|| async {
        drop(tokio::net::TcpListener::bind("127.0.0.1:0").await?);
        Ok(())
    });
    assert!(
        message.contains("There is no tokio runtime in a simulation"),
        "{message}"
    );
    let message = failure_of(|| async {
        drop(std::thread::spawn(|| ()));
        Ok(())
    });
    assert!(
        message.contains("a simulation cannot start one"),
        "{message}"
    );
}

#[test]
fn a_task_that_spins_is_ended() {
    let message = failure_of(|| async {
        loop {
            tokio::task::yield_now().await;
        }
    });
    assert!(message.starts_with("app: spins"), "{message}");
}

#[test]
fn a_check_that_never_returns_is_ended() {
    let message = quiet()
        .finally(std::future::pending)
        .try_run()
        .unwrap_err()
        .message;
    assert!(
        message.starts_with("test: `finally` has not returned within 120s"),
        "{message}"
    );
}

#[test]
fn a_program_that_blocks_its_thread_is_abandoned() {
    let (_release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let program = move || {
        let _ = released.lock().unwrap().recv();
        async { Ok(()) }
    };
    let failed = quiet()
        .host("app", program)
        .stall_timeout(5 * SECOND)
        .try_run()
        .unwrap_err();
    assert!(
        failed.message.starts_with("app: blocks")
            && failed.to_string().contains("MUSTER_SIM_SEED=0"),
        "{failed}"
    );
}

#[test]
fn a_panic_of_a_spawned_task_and_an_error_of_a_handler_fail_the_seed() {
    let message = failure_of(|| async {
        drop(sim::spawn(async { panic!("lost") }));
        Ok(())
    });
    assert!(
        message.starts_with("app: panic at sim/tests/library.rs:") && message.ends_with(": lost"),
        "{message}"
    );
    let message = failure_of(|| async {
        sim::spawn(http::serve(80, |_| async { Err("broken".into()) }));
        drop(http::get("http://localhost/").await);
        Ok(())
    });
    assert_eq!(message, "app: returned an error: broken");
}

#[test]
fn invalid_settings_are_named() {
    let idle = || async { Ok(()) };
    let valid = || quiet().host("app", idle);
    for (simulation, rule) in [
        (quiet(), "must have a `host` or `finally`"),
        (valid().servers(0), "`servers` is 0 and must be from 1 to 7"),
        (valid().seeds(3..3), "`seeds` is 3..3"),
        (valid().duration(Duration::MAX), "`duration` is"),
        (valid().host("app", idle), "\"app\" must be unique"),
        (valid().host("n1", idle), "\"n1\" must be unique"),
        (
            valid().host("a b", idle),
            "\"a b\" must be a lower-case letter",
        ),
        (valid().hosts("many", usize::MAX, idle), "at most 100 hosts"),
        (valid().faults([FaultKind::Wipe]), "`faults` has Wipe"),
        (valid().config("dns_config", 7), "dns_config"),
        (valid().plan("missing.plan"), "missing.plan"),
        (
            valid().host("other", idle).plan(plan("hosts", "")),
            "`users` is n100,n101 and must be n100,n101,n102",
        ),
    ] {
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| simulation.try_run()))
            .unwrap_err();
        let message = panic.downcast_ref::<String>().unwrap();
        assert!(message.contains(rule), "{message}");
    }
}

/// Also the subject of the next test.
#[test]
fn a_failure_is_shrunk_and_leaves_a_plan_and_a_page() {
    let program = || async {
        sim::log("is up");
        assert!(
            !sim::state(|has_started: &mut bool| std::mem::replace(has_started, true)),
            "started twice"
        );
        Ok(())
    };
    let simulation = quiet()
        .host("app", program)
        .faults([FaultKind::ProcessCrash])
        .duration(8 * SECOND)
        .shrink_timeout(600 * SECOND);
    let failed = simulation.try_run().unwrap_err();
    println!("{failed}");
    let page = std::fs::read_to_string(failed.page.as_ref().unwrap()).unwrap();
    assert!(
        ["\"is up\"", "started twice", "crash app process"]
            .iter()
            .all(|part| page.contains(part))
    );
    let again = simulation.plan(failed.plan.unwrap()).try_run().unwrap_err();
    assert_eq!(again.message, failed.message);
}

#[test]
fn the_printed_commands_replay_a_failure() {
    const TEST: &str = "a_failure_is_shrunk_and_leaves_a_plan_and_a_page";
    let run = |variable: &str, value: &str| {
        let mut command = std::process::Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", TEST, "--nocapture"])
            .env("MUSTER_SIM_OUT", env!("CARGO_TARGET_TMPDIR"))
            .env(variable, value);
        let output = command.output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let after = |text: &str, start: &str| {
        text.lines()
            .find_map(|line| line.strip_prefix(start))
            .expect(text)
            .to_owned()
    };
    let found = run("MUSTER_SIM_SEEDS", "5..6");
    assert_eq!(
        after(&found, "replay the seed: "),
        format!("MUSTER_SIM_SEED=5 cargo test -p sim --test library -- --exact {TEST} --nocapture")
    );
    let replayed = run("MUSTER_SIM_SEED", "5");
    assert_eq!(
        after(&replayed, "seed 5 failed"),
        after(&found, "seed 5 failed")
    );
    assert!(replayed.contains(" n1 leads term "), "{replayed}");

    let command = after(&found, "replay the plan: MUSTER_SIM_PLAN=");
    let replayed = run(
        "MUSTER_SIM_PLAN",
        command
            .split(" cargo test")
            .next()
            .unwrap()
            .trim_matches('\''),
    );
    assert!(
        replayed.contains(
            after(&found, "Shrunk to 1 of ")
                .split_once(", it ")
                .unwrap()
                .1
        ),
        "{replayed}"
    );
    assert!(
        run("MUSTER_SIM_SEEDS", "many")
            .contains("MUSTER_SIM_SEEDS is \"many\" and must be a count")
    );
}

#[test]
fn a_report_shows_what_a_program_read_and_that_it_returned() {
    let reader = || async {
        http::put("/v1/kv/mode").body("blue").await?;
        Ok(http::get("/v1/kv/mode?raw").await.map(drop)?)
    };
    let failed = quiet()
        .host("reader", reader)
        .finally(|| async { Err("wrong".into()) })
        .try_run()
        .unwrap_err();
    for part in ["200 blue at index", "reader: the program has returned"] {
        assert!(failed.to_string().contains(part), "{part}: {failed}");
    }
    assert!(
        !std::fs::read_to_string(failed.page.unwrap())
            .unwrap()
            .contains(r#""down","down""#),
        "no host has crashed"
    );
}
