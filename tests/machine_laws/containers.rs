//! A registrar, with containers that start and stop, solicited and unsolicited responses, and a broken event stream.

use muster_config::{ContainerRules, DeregisterMode};
use muster_containers::rules::{
    Container, HostScripts, ListedContainer, RegisteredServices, Registrar, RegistrarInput,
    RegistrarOptions, RegistrarOutput,
};
use muster_model::Instant;
use proptest::collection::vec;
use proptest::prelude::{BoxedStrategy, Strategy, any, prop_oneof};
use proptest::sample::select;
use std::time::Duration;
use test_laws::Specimen;

/// A registrar of a handful of containers.
pub struct OfRegistrar;

impl Specimen for OfRegistrar {
    type Input = RegistrarInput;
    type Output = RegistrarOutput;
    type Machine = Registrar;

    fn build(&self, seed: u64, _: Instant) -> Registrar {
        let deregister = if seed.is_multiple_of(2) {
            DeregisterMode::Always
        } else {
            DeregisterMode::OnSuccess
        };
        Registrar::new(RegistrarOptions {
            rules: ContainerRules {
                deregister,
                cleanup: seed.is_multiple_of(3),
                ..ContainerRules::default()
            },
            host: "host".to_owned(),
            host_address: "10.0.0.1".parse().expect("an address"),
            registrar: "me".to_owned(),
            scripts: HostScripts::Refused,
        })
    }

    fn inputs(&self) -> BoxedStrategy<Vec<RegistrarInput>> {
        let name = || select(vec!["a", "b", "c"]).prop_map(str::to_owned);
        let lists =
            (1u64..9, vec(name(), 0..4), any::<bool>()).prop_map(|(round, names, answered)| {
                let mut registered = RegisteredServices::default();
                registered.add(
                    "me",
                    "web",
                    &[("docker-container", "b"), ("docker-registration", "me/x")]
                        .map(owned)
                        .into(),
                    |_| None,
                );
                registered.others.insert("host:gone:80".to_owned());
                let running = names.into_iter().map(ListedContainer::new).collect();
                RegistrarInput::Compared {
                    round,
                    found: answered.then_some((running, registered)),
                }
            });
        let looks = (name(), 1u64..20, 0u8..5).prop_map(|(container, look, state)| {
            let found = if state == 0 {
                Err(())
            } else {
                Ok(described(&container, state).map(Box::new))
            };
            RegistrarInput::Inspected {
                container,
                look,
                found,
            }
        });
        let applied = select(vec![
            Ok(vec![]),
            Ok(vec![("web".to_owned(), "full".to_owned())]),
            Err("gone".to_owned()),
        ]);
        let connected = select(vec![
            RegistrarInput::Connected,
            RegistrarInput::Connected,
            RegistrarInput::Disconnected,
        ]);
        let started = name().prop_map(|name| {
            // A life in which the first requests get responses.
            let running = vec![ListedContainer::new(name.clone())];
            let compared = RegistrarInput::Compared {
                round: 1,
                found: Some((running, RegisteredServices::default())),
            };
            let inspected = RegistrarInput::Inspected {
                container: name.clone(),
                look: 2,
                found: Ok(described(&name, 3).map(Box::new)),
            };
            vec![RegistrarInput::Connected, compared, inspected]
        });
        let one = prop_oneof![
            2 => connected,
            3 => name().prop_map(RegistrarInput::Changed),
            3 => lists,
            5 => looks,
            3 => applied.prop_map(RegistrarInput::Applied),
        ];
        prop_oneof![1 => started, 6 => one.prop_map(|input| vec![input])].boxed()
    }

    fn longest_pause(&self) -> Duration {
        Duration::from_secs(70)
    }
}

fn owned((key, value): (&str, &str)) -> (String, String) {
    (key.to_owned(), value.to_owned())
}

/// A container that is gone, has failed, runs, or is paused. All request the same ID.
fn described(id: &str, state: u8) -> Option<Container> {
    let state = match state {
        1 => return None,
        2 => r#"{"Running":false,"ExitCode":1}"#,
        3 => r#"{"Running":true}"#,
        _ => r#"{"Running":true,"Paused":true}"#,
    };
    let ports = r#"{"Ports":{"80/tcp":[{"HostIp":"","HostPort":"8000"}]}}"#;
    let text = format!(
        r#"{{"Id":"{id}","Name":"/{id}","State":{state},"Config":{{"Image":"web","Env":["SERVICE_ID=web"]}},"NetworkSettings":{ports}}}"#
    );
    Some(serde_json::from_str(&text).expect("a container"))
}
