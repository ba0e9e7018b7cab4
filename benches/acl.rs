//! Cost of ACLs: resolving and authorizing a token, and filtering a list. `cargo bench --bench acl`.

use muster_acl::Resource;
use muster_api::registration::parse_registration;
use muster_config::DefaultPolicy;
use muster_model::{AclId, Datacenter, Secret, Timestamp};
use muster_query::access::{RightsCache, filter_rows};
use muster_query::{Query, RowFilter};
use muster_runtime::{Runtime, tokio::Tokio};
use muster_state::acl::{AclCommand, AclLinks, AclWrite, PolicySpec, TokenIds, TokenSpec};
use muster_state::{Command, Stamped, State};
use std::hint::black_box;

const TOKENS: usize = 1_000;
const INSTANCES: usize = 1_000;

fn main() {
    let secrets: Vec<String> = (0..TOKENS)
        .map(|n| AclId::from_u128(u128::MAX - n as u128).to_string())
        .collect();
    let state = filled(&secrets);
    let mut cache = RightsCache::new(
        Datacenter::parse("dc1").expect("a name"),
        DefaultPolicy::Deny,
    );
    let mut rights = |n: usize| {
        cache
            .resolve(&state, &Secret::new(&secrets[n % TOKENS]))
            .expect("a token")
    };
    measure("first use of a token with 150 rules", TOKENS, |n| {
        drop(rights(n))
    });
    measure(
        "secret to verdict, one of 1,000 tokens in turn",
        1_000_000,
        |n| {
            assert!(rights(n).allows(Resource::Key.write(), black_box("team-17/app/setting")));
        },
    );
    let (rights, query) = (
        rights(0),
        Query::HealthService {
            service: "web-7".to_owned(),
            choice: RowFilter::default(),
        },
    );
    let mut answers = vec![query.answer(&state).rows; 1_000];
    measure(
        "filter 1,000 instances, half of them hidden",
        answers.len(),
        |n| assert!(filter_rows(&mut answers[n], &rights)),
    );
}

fn measure(what: &str, times: usize, work: impl FnMut(usize)) {
    let begun = Tokio::now();
    (0..times).for_each(work);
    println!(
        "{what:<52}{:>10.3} us",
        Tokio::now().since(begun).as_secs_f64() * 1e6 / times as f64
    );
}

fn filled(secrets: &[String]) -> State {
    let rule = |start: String| start + " { policy = \"write\" }\n";
    let rules = (0..50).flat_map(|n| {
        [
            format!("key_prefix \"team-{n}/\""),
            format!("node_prefix \"rack-{n}-\""),
            format!("service \"web-{n}\""),
        ]
    });
    let (id, rules) = (
        AclId::from_u128(500),
        rules.map(rule).collect::<String>().into(),
    );
    let policy = AclCommand::SetPolicy(
        AclWrite::Create(id),
        PolicySpec {
            name: "p".to_owned(),
            rules,
            ..PolicySpec::default()
        },
    );
    let spec = TokenSpec {
        links: AclLinks {
            policies: vec![id.into()],
            ..AclLinks::default()
        },
        ..TokenSpec::default()
    };
    let ids = (1_000..).zip(secrets).map(|(n, secret)| TokenIds {
        accessor: AclId::from_u128(n),
        secret: Secret::new(secret),
    });
    let tokens = ids.map(|ids| AclCommand::CreateToken {
        ids,
        spec: spec.clone(),
        ttl: None,
    });
    let instances = (0..INSTANCES).map(|n| {
        let body =
            format!(r#"{{"Node":"rack-{}-{n}","Address":"10.0.0.1","Service":{{"Service":"web-7"}},"Check":{{"Name":"c"}}}}"#, n % 100);
        Command::Catalog(parse_registration(body.as_bytes()).expect("a registration").command)
    });
    let mut state = State::default();
    for (index, command) in (1..).zip(
        [policy]
            .into_iter()
            .chain(tokens)
            .map(Command::Acl)
            .chain(instances),
    ) {
        state
            .apply(
                index,
                &Stamped {
                    optional: Default::default(),
                    checksum: None,
                    at: Timestamp::default(),
                    command,
                },
            )
            .0
            .settled()
            .expect("taken");
    }
    state
}
