use super::withdrawals::{DISK_TIMEOUT, MAX_PENDING_BYTES};
use super::{LocalAgent, NotStored};
use futures_util::FutureExt;
use muster_acl::Rights;
use muster_checks::ProbeSetting;
use muster_config::{CheckTuning, Config, DefaultsProfile, Host, ScriptChecks, Sources, load};
use muster_model::{
    CheckDefinition, CheckStatus, NodeId, Probe, ServiceDefinition, ServiceSpec, Thresholds,
};
use muster_node::local::{
    LocalChange, LocalError, Maintenance, OtherChecks, RecordFile, RecordFolder, StoredRecord,
};
use muster_runtime::tokio::{Tokio, virtual_time};
use muster_runtime::{Runtime, sleep};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A temporary data directory.
struct Place(PathBuf);

impl Place {
    fn new() -> Place {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Place(std::env::temp_dir().join(format!(
            "muster-local-{}-{}",
            std::process::id(),
            NEXT.fetch_add(1, Ordering::Relaxed)
        )))
    }

    fn file(&self, dir: RecordFolder, id: &str) -> PathBuf {
        self.0.join(dir.path()).join(RecordFile::of(dir, id).name)
    }

    async fn open_with(&self, config: &Config) -> LocalAgent<Tokio> {
        let disk = Tokio::disk(&self.0).unwrap();
        LocalAgent::open(config, NodeId::from(1), disk, ProbeSetting::default())
            .await
            .unwrap()
    }

    async fn open(&self) -> LocalAgent<Tokio> {
        self.open_with(&config()).await
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn config() -> Config {
    let host = Host {
        name: "box".to_owned(),
        ..Host::default()
    };
    load(
        &Sources {
            profile: DefaultsProfile::Dev,
            ..Sources::default()
        },
        &host,
    )
    .unwrap()
}

fn check(id: &str, service: &str, probe: Probe) -> CheckDefinition {
    CheckDefinition {
        id: id.to_owned(),
        name: id.to_owned(),
        notes: String::new(),
        service_id: service.to_owned(),
        initial: None,
        probe,
        interval: Duration::from_secs(3_600),
        timeout: None,
        thresholds: Thresholds::default(),
        deregister_after: None,
        output_limit: None,
        token: String::new(),
        grants_tag: None,
    }
}

fn ttl(id: &str, service: &str) -> CheckDefinition {
    check(
        id,
        service,
        Probe::Ttl {
            ttl: Duration::from_secs(3_600),
        },
    )
}

fn service(id: &str, checks: Vec<CheckDefinition>) -> LocalChange {
    let definition = ServiceDefinition {
        spec: ServiceSpec::new(id, "web"),
        checks,
        token: String::new(),
    };
    LocalChange::RegisterService {
        definition: Box::new(definition),
        others: OtherChecks::Keep,
    }
}

fn heartbeat(id: &str, output: &str) -> LocalChange {
    LocalChange::Heartbeat {
        id: id.to_owned(),
        status: CheckStatus::Passing,
        output: output.to_owned(),
    }
}

fn stands(agent: &LocalAgent<Tokio>, id: &str) -> Option<(CheckStatus, String)> {
    agent
        .view()
        .checks
        .get(id)
        .map(|check| (check.status, check.output.clone()))
}

async fn changed(agent: &LocalAgent<Tokio>, change: LocalChange) {
    agent.change(change).await.unwrap();
}

/// On virtual time, so that a busy host cannot make a wait for the disk time out.
fn on_tokio(test: impl AsyncFnOnce(Place)) {
    virtual_time::block_on(test(Place::new()));
}

/// These agents have no driver, so the configuration does not wait for a catalog sync.
fn impatient() -> Config {
    Config {
        rpc_hold_timeout: Duration::ZERO,
        ..config()
    }
}

#[test]
fn what_was_registered_and_how_it_stood_is_there_after_a_stop() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        changed(&agent, service("w1", vec![ttl("c1", "w1")])).await;
        changed(
            &agent,
            LocalChange::RegisterCheck {
                definition: Box::new(ttl("node", "")),
            },
        )
        .await;
        changed(
            &agent,
            LocalChange::NodeMaintenance(Maintenance::On {
                reason: "why".to_owned(),
                token: None,
            }),
        )
        .await;
        changed(&agent, heartbeat("c1", "fine")).await;
        agent.rest().await;
        let again = place.open().await;
        assert_eq!(
            again
                .view()
                .services
                .keys()
                .map(|id| &**id)
                .collect::<Vec<_>>(),
            ["w1"]
        );
        assert_eq!(
            stands(&again, "c1"),
            Some((CheckStatus::Passing, "fine".to_owned()))
        );
        assert_eq!(
            stands(&again, "node"),
            Some((CheckStatus::Critical, String::new()))
        );
        assert_eq!(
            again.view().checks["_node_maintenance"].definition.notes,
            "why"
        );
    });
}

#[test]
fn an_agent_that_crashes_does_not_forget_how_its_checks_stand() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        let tcp = check(
            "c1",
            "w1",
            Probe::Tcp {
                addr: "192.0.2.1:1".to_owned(),
                tls: None,
            },
        );
        let passing = |check| CheckDefinition {
            initial: Some(CheckStatus::Passing),
            ..check
        };
        changed(
            &agent,
            service(
                "w1",
                vec![passing(tcp), passing(ttl("c2", "w1")), ttl("c3", "w1")],
            ),
        )
        .await;
        let states = agent.step(|core, now| core.take_states(now));
        agent.write_last_states(states).await;
        drop(agent);
        let again = place.open().await;
        let status = |id| stands(&again, id).unwrap().0;
        assert_eq!(
            ["c1", "c2", "c3"].map(status),
            [
                CheckStatus::Passing,
                CheckStatus::Passing,
                CheckStatus::Critical
            ]
        );
    });
}

#[test]
fn a_heartbeat_that_turns_its_check_is_on_disk_when_it_is_answered() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        changed(
            &agent,
            service("w1", vec![ttl("c1", "w1"), ttl("c2", "w1")]),
        )
        .await;
        let again = place.open().await;
        let reported = async {
            for (id, status) in [
                ("c1", CheckStatus::Passing),
                ("c2", CheckStatus::Warning),
                ("c1", CheckStatus::Critical),
            ] {
                changed(
                    &again,
                    LocalChange::Heartbeat {
                        id: id.to_owned(),
                        status,
                        output: "o".to_owned(),
                    },
                )
                .await;
                let file = RecordFile::of(RecordFolder::States, id);
                let kept = StoredRecord::decode(
                    &file,
                    &std::fs::read(place.file(RecordFolder::States, id)).unwrap(),
                )
                .unwrap();
                assert!(
                    matches!(&kept, StoredRecord::State(state) if state.status == status),
                    "{kept:?}"
                );
            }
        };
        tokio::select! {
            biased;
            () = reported => {}
            () = again.write_states_as_they_change() => {}
        }
        // A leaving agent persists at shutdown, and the update does not wait for that.
        let turn = again.change(LocalChange::Heartbeat {
            id: "c1".to_owned(),
            status: CheckStatus::Passing,
            output: "o".to_owned(),
        });
        assert_eq!(turn.await, Ok(None));
        again.rest().await;
        assert_eq!(
            stands(&place.open().await, "c1"),
            Some((CheckStatus::Passing, "o".to_owned()))
        );
    });
}

#[test]
fn what_was_deregistered_stays_away_with_its_files() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        changed(&agent, service("w1", vec![ttl("c1", "w1")])).await;
        assert!(
            place.file(RecordFolder::Services, "w1").exists()
                && place.file(RecordFolder::Checks, "c1").exists()
        );
        changed(
            &agent,
            LocalChange::DeregisterService {
                id: "w1".to_owned(),
            },
        )
        .await;
        assert!(
            !place.file(RecordFolder::Services, "w1").exists()
                && !place.file(RecordFolder::Checks, "c1").exists()
        );
        let again = place.open().await;
        assert!(again.view().services.is_empty() && again.view().checks.is_empty());
        let unknown = agent
            .change(LocalChange::DeregisterService {
                id: "w1".to_owned(),
            })
            .await;
        assert_eq!(unknown, Err(LocalError::UnknownService("w1".to_owned())));
    });
}

#[test]
fn what_cannot_be_written_whole_is_not_registered_and_leaves_no_file() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        changed(&agent, service("w1", vec![])).await;
        let before = agent.view();
        std::fs::remove_dir_all(place.0.join("checks")).unwrap();
        let refused = agent.change(service("w2", vec![ttl("c2", "w2")])).await;
        assert!(matches!(&refused, Err(LocalError::Disk(_))), "{refused:?}");
        assert_eq!(*agent.view(), *before);
        assert!(
            !place.file(RecordFolder::Services, "w2").exists(),
            "the service's file was written first, and taken back"
        );
        let renamed = service("w1", vec![ttl("c1", "w1")]);
        assert!(agent.change(renamed).await.is_err());
        assert!(
            place.file(RecordFolder::Services, "w1").exists(),
            "what was there before is there again"
        );
    });
}

#[test]
fn a_damaged_file_costs_its_own_registration_and_no_other() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        changed(&agent, service("w1", vec![])).await;
        changed(&agent, service("w2", vec![])).await;
        let damaged = place.file(RecordFolder::Services, "w1");
        let mut bytes = std::fs::read(&damaged).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(&damaged, bytes).unwrap();
        std::fs::write(place.0.join("services/half.tmp"), b"half").unwrap();
        let again = place.open().await;
        assert_eq!(
            again
                .view()
                .services
                .keys()
                .map(|id| &**id)
                .collect::<Vec<_>>(),
            ["w2"]
        );
        assert!(
            damaged.exists(),
            "it is left for whoever wants to look at it"
        );
        assert!(!place.0.join("services/half.tmp").exists());
    });
}

#[test]
fn a_heartbeat_that_says_the_same_wakes_nobody_and_writes_nothing() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        changed(&agent, service("w1", vec![ttl("c1", "w1")])).await;
        changed(&agent, heartbeat("c1", "fine")).await;
        // After one iteration the driver and the state writer have nothing left to do.
        drop(agent.look());
        agent.step(|core, now| core.take_states(now));
        while agent.0.driver.notified().now_or_never().is_some()
            || agent.0.states.notified().now_or_never().is_some()
        {}
        let (view, mut watching) = (agent.view(), agent.watch());
        for _ in 0..1_000 {
            changed(&agent, heartbeat("c1", "fine")).await;
        }
        assert!(
            std::sync::Arc::ptr_eq(&view, &agent.view()),
            "nothing new is shown"
        );
        assert!(watching.changed().now_or_never().is_none());
        assert!(
            agent.0.driver.notified().now_or_never().is_none()
                && agent.0.states.notified().now_or_never().is_none()
        );
        changed(&agent, heartbeat("c1", "other")).await;
        assert!(
            watching.changed().now_or_never().is_none(),
            "those who wait for a service do not wait for its checks"
        );
        assert_eq!(
            stands(&agent, "c1"),
            Some((CheckStatus::Passing, "other".to_owned()))
        );
    });
}

#[test]
fn programs_are_registered_over_http_only_where_that_is_turned_on() {
    let script = || {
        check(
            "c1",
            "w1",
            Probe::Script {
                args: vec!["true".to_owned()],
            },
        )
    };
    for (scripts, taken) in [
        (ScriptChecks::Off, false),
        (ScriptChecks::Files, false),
        (ScriptChecks::All, true),
    ] {
        on_tokio(async |place| {
            let mut config = impatient();
            config.check_tuning.scripts = scripts;
            let agent = place.open_with(&config).await;
            let done = agent.change(service("w1", vec![script()])).await;
            assert_eq!(
                done,
                if taken {
                    Ok(None)
                } else {
                    Err(LocalError::ScriptsDisabled)
                },
                "{scripts:?}"
            );
            assert_eq!(
                agent.view().services.len(),
                usize::from(taken),
                "{scripts:?}"
            );
        });
    }
}

#[test]
fn definitions_of_files_come_and_go_with_the_files() {
    on_tokio(async |place| {
        let of_file = |id: &str| ServiceDefinition {
            spec: ServiceSpec::new(id, "web"),
            checks: vec![],
            token: String::new(),
        };
        let config = Config {
            services: vec![of_file("f1")],
            ..impatient()
        };
        let agent = place.open_with(&config).await;
        changed(&agent, service("w1", vec![])).await;
        let (view, mut watching) = (agent.view(), agent.watch());
        let homeless = agent
            .apply_definitions(vec![of_file("f2")], vec![ttl("c", "nobody")])
            .await;
        assert_eq!(
            homeless,
            Err(LocalError::NoServiceForCheck("nobody".to_owned()))
        );
        assert_eq!(
            *agent.view(),
            *view,
            "a definition that is refused changes nothing"
        );
        agent
            .apply_definitions(vec![of_file("f2")], vec![ttl("c", "w1")])
            .await
            .unwrap();
        assert_eq!(
            agent
                .view()
                .services
                .keys()
                .map(|id| &**id)
                .collect::<Vec<_>>(),
            ["f2", "w1"]
        );
        assert!(
            watching.changed().now_or_never().is_some(),
            "whoever waits for a service hears of it"
        );
        assert!(
            !place.file(RecordFolder::Services, "f2").exists(),
            "files are kept in files"
        );
    });
}

#[test]
fn output_is_not_kept_where_it_is_not_wanted() {
    on_tokio(async |place| {
        let mut config = impatient();
        config.check_tuning.discard_output = true;
        let agent = place.open_with(&config).await;
        changed(&agent, service("w1", vec![ttl("c1", "w1")])).await;
        changed(&agent, heartbeat("c1", "secret")).await;
        assert_eq!(
            stands(&agent, "c1"),
            Some((CheckStatus::Passing, String::new()))
        );
        config.check_tuning = CheckTuning {
            discard_output: false,
            output_max_size: 4,
            ..config.check_tuning
        };
        agent.keep_output(&config.check_tuning);
        changed(&agent, heartbeat("c1", "wordy")).await;
        assert_eq!(
            stands(&agent, "c1"),
            Some((
                CheckStatus::Passing,
                "word ... (captured 4 of 5 bytes)".to_owned()
            ))
        );
    });
}

/// Makes every write of this file fail, as on a full disk. It can still be deleted.
fn block_writes(file: PathBuf) -> PathBuf {
    let beside = PathBuf::from(format!("{}.tmp", file.display()));
    std::fs::create_dir(&beside).unwrap();
    beside
}

#[test]
fn maintenance_takes_effect_on_a_full_disk_and_is_stored_when_there_is_room() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        let start = LocalChange::NodeMaintenance(Maintenance::On {
            reason: "drain".to_owned(),
            token: None,
        });
        let file = place.file(RecordFolder::Checks, "_node_maintenance");
        let obstacle = block_writes(file.clone());

        for _ in 0..2 {
            let warning = agent.change(start.clone()).await.unwrap();
            assert!(
                matches!(warning, Some(NotStored::OldStateKept(_))),
                "{warning:?}"
            );
            assert!(stands(&agent, "_node_maintenance").is_some());
        }

        std::fs::remove_dir(obstacle).unwrap();
        while !file.exists() {
            muster_runtime::sleep::<Tokio>(Duration::from_millis(20)).await;
        }
    });
}

#[test]
fn a_deregistration_takes_effect_while_the_disk_hangs_and_yields_to_a_later_registration() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        changed(&agent, service("w1", Vec::new())).await;
        let file = place.file(RecordFolder::Services, "w1");

        let hung_write = agent.0.changing.lock().await;
        let removal = LocalChange::DeregisterService {
            id: "w1".to_owned(),
        };
        let warning = agent.change(removal).await.unwrap();
        assert_eq!(warning, Some(NotStored::timed_out()));
        assert!(agent.view().services.is_empty() && file.exists());

        drop(hung_write);
        changed(&agent, service("w1", Vec::new())).await;
        assert!(place.open().await.view().services.contains_key("w1"));
    });
}

#[test]
fn a_passing_status_that_cannot_be_updated_does_not_return() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        changed(&agent, service("w1", vec![ttl("c1", "w1")])).await;
        changed(&agent, heartbeat("c1", "fine")).await;
        let states = agent.step(|core, now| core.take_states(now));
        agent.write_last_states(states).await;

        let obstacle = block_writes(place.file(RecordFolder::States, "c1"));
        let failure = LocalChange::Heartbeat {
            id: "c1".to_owned(),
            status: CheckStatus::Critical,
            output: String::new(),
        };
        changed(&agent, failure).await;
        let states = agent.step(|core, now| core.take_states(now));
        let written = super::records::write_states(&agent.0.disk, &states);
        assert!(
            matches!(written, Err(NotStored::StatusForgotten(_))),
            "{written:?}"
        );

        std::fs::remove_dir(obstacle).unwrap();
        let (status, _) = stands(&place.open().await, "c1").unwrap();
        assert_eq!(status, CheckStatus::Critical);
    });
}

#[test]
fn a_service_whose_checks_repeat_too_many_tags_is_refused() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        let checks = Vec::from_iter((0..128).map(|number| ttl(&format!("c{number}"), "w1")));
        let mut change = service("w1", checks);
        if let LocalChange::RegisterService { definition, .. } = &mut change {
            definition.spec.tags = vec!["t".repeat(256 << 10)];
        }

        let refused = agent.change(change).await;
        assert!(
            matches!(refused, Err(LocalError::TooLarge { checks: 128, .. })),
            "{refused:?}"
        );
    });
}

#[test]
fn a_registration_that_waits_for_the_disk_does_not_undo_a_later_deregistration() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;

        let hung_write = agent.0.changing.lock().await;
        let mut registering = Box::pin(agent.change(service("w1", Vec::new())));
        assert!((&mut registering).now_or_never().is_none());
        let removal = LocalChange::DeregisterService {
            id: "w1".to_owned(),
        };
        drop(agent.change(removal).await);

        drop(hung_write);
        assert_eq!(registering.await, Ok(None));
        assert!(agent.view().services.is_empty());
        assert!(!place.file(RecordFolder::Services, "w1").exists());
    });
}

/// Registers `change` on a disk that hangs, runs `meanwhile` after the timeout, and lets the disk recover.
async fn after_timeout(agent: &LocalAgent<Tokio>, change: LocalChange, meanwhile: impl Future) {
    let hung_write = agent.0.changing.lock().await;
    let began = Tokio::now();
    assert_eq!(agent.change(change).await, Err(LocalError::DiskTimeout));
    assert_eq!(Tokio::now().since(began).as_secs(), 7);

    meanwhile.await;

    drop(hung_write);
    while agent.unstored().count_pending() > 0 {
        sleep::<Tokio>(Duration::from_millis(10)).await;
    }
}

#[test]
fn a_registration_that_has_timed_out_takes_effect_unless_it_is_deregistered() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        let removal = LocalChange::DeregisterService {
            id: "w2".to_owned(),
        };

        after_timeout(&agent, service("w1", Vec::new()), async {}).await;
        after_timeout(&agent, service("w2", Vec::new()), agent.change(removal)).await;

        for view in [agent.view(), place.open().await.view()] {
            assert_eq!(Vec::from_iter(view.services.keys().map(|id| &**id)), ["w1"]);
        }
    });
}

#[test]
fn a_registration_that_has_timed_out_does_not_bring_back_a_deregistered_check() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        let registration = service("w1", vec![ttl("c1", "w1"), ttl("c2", "w1")]);
        changed(&agent, registration.clone()).await;

        let removal = LocalChange::DeregisterCheck {
            id: "c1".to_owned(),
        };
        after_timeout(&agent, registration, agent.change(removal)).await;

        for view in [agent.view(), place.open().await.view()] {
            assert_eq!(Vec::from_iter(view.checks.keys().map(|id| &**id)), ["c2"]);
        }
    });
}

#[test]
fn only_a_token_that_could_have_made_a_waiting_registration_withdraws_it() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        let node = config().node_name;

        for (rights, is_registered) in [
            (Rights::of_unconfirmed_token(), false),
            (Rights::of_recovery_token(&node), true),
        ] {
            let removal = LocalChange::DeregisterService {
                id: "w1".to_owned(),
            };
            let withdrawing = async { agent.withdraw_pending(&removal, &node, &rights) };
            after_timeout(&agent, service("w1", Vec::new()), withdrawing).await;

            assert_eq!(agent.view().services.contains_key("w1"), is_registered);
        }
    });
}

#[test]
fn a_registration_waits_for_a_slow_disk_as_long_as_that_syncs() {
    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        let slow_write = async {
            let _turn = agent.0.changing.lock().await;
            for _ in 0..10 {
                sleep::<Tokio>(DISK_TIMEOUT / 2).await;
                agent.note_sync();
            }
        };

        let ((), registered) =
            tokio::join!(biased; slow_write, agent.change(service("w1", Vec::new())));
        assert_eq!(registered, Ok(None));

        // Its own syncs count too.
        sleep::<Tokio>(DISK_TIMEOUT).await;
        let began = Tokio::now();
        changed(&agent, service("w2", Vec::new())).await;
        assert!(agent.0.disk_progress.last() >= began);
    });
}

#[test]
fn registrations_that_wait_for_a_hung_disk_are_bounded() {
    const NOTES_BYTES: u64 = 400_000;

    on_tokio(async |place| {
        let agent = place.open_with(&impatient()).await;
        let large = || LocalChange::RegisterCheck {
            definition: Box::new(CheckDefinition {
                notes: "n".repeat(NOTES_BYTES as usize),
                ..ttl("c1", "")
            }),
        };

        // Their clients give up at once.
        let _hung_write = agent.0.changing.lock().await;
        let mut attempts = 0..=MAX_PENDING_BYTES / NOTES_BYTES + 1;
        let refused = attempts.find_map(|_| agent.change(large()).now_or_never());
        assert!(
            matches!(&refused, Some(Err(LocalError::Disk(why))) if why.contains("wait for the disk")),
            "{refused:?}"
        );

        let drain = LocalChange::NodeMaintenance(Maintenance::On {
            reason: "drain".to_owned(),
            token: None,
        });
        assert_eq!(agent.change(drain).await, Ok(Some(NotStored::timed_out())));
    });
}
