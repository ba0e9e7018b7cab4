use super::{AgentModel, Observable, PoolModel, filters};
use serde_json::json;
use sim_record::{HostId, Prng};

#[test]
fn a_reload_drops_only_what_files_had_defined() {
    let mut agent = AgentModel::default();
    agent.reload(json!({"services": [{"id": "a"}, {"id": "b"}]}));
    agent.put_service(&json!({"id": "b"}), false);
    agent.set_maintenance("a", true);
    agent.reload(json!({}));
    assert!(agent.services.keys().eq(["b"]) && agent.checks.is_empty());
}

#[test]
fn an_alias_of_a_warning_service_has_the_weight_for_warnings() {
    let (host, mut agent) = (HostId(1), AgentModel::default());
    let best = json!({"id": "best", "service_id": "a", "any": [{"args": ["probe", "0"]}, {"http": "http://target/1"}]});
    let alias = json!({"id": "alias", "service_id": "b", "alias_service": "a"});
    agent.put_service(&json!({"id": "a", "checks": [best]}), false);
    agent.put_service(&json!({"id": "b", "name": "web", "port": 80, "weights": {"passing": 9, "warning": 2}, "checks": [alias]}), false);
    let all = PoolModel {
        agents: [(host, agent)].into(),
        targets: [3, 1, 0],
    }
    .expectations(host);
    let srv = all
        .iter()
        .find(|it| it.observable == Observable::Srv("web.service.consul".into()))
        .unwrap();
    assert_eq!(
        [2, 9].map(|weight| srv
            .check(&json!([format!("0 1 {weight} 80 n1.node.dc1.consul")]))
            .is_ok()),
        [true, false]
    );
}

#[test]
fn a_condition_on_a_list_holds_for_any_item() {
    let rows = [
        &json!({"Service": {"Tags": ["a", "b"]}}),
        &json!({"Service": {"Tags": ["a"]}}),
    ];
    let drawn: Vec<_> = (0..40)
        .filter_map(|seed| filters::expression(&rows, &mut Prng::new(seed, "filter", 0)))
        .collect();
    assert!(drawn.contains(&(r#""b" in Service.Tags"#.to_owned(), vec![true, false])));
}
