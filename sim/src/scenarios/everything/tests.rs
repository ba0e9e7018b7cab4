//! The requests of a plan.

use crate::scenarios::lookup;
use sim_plan::Plan;

#[test]
fn a_request_that_cannot_be_sent_is_refused_with_its_rule() {
    let error = |op: &str| {
        let text = format!(
            "scenario everything\nservers n1\nusers n101\nstorm 5s\nprogram 1 on n101 client\nat 1s n1 {op}"
        );
        Plan::parse(&text, lookup).err().map(|(_, rule)| rule)
    };
    assert_eq!(error(r#"request PUT /v1/kv/a?cas=$index(a) {"a":1}"#), None);
    assert_eq!(
        error("request GRAB /v1/kv/a -").unwrap(),
        r#""GRAB" must be a method: GET, PUT, POST, DELETE"#
    );
    assert_eq!(
        error("follow kv/a for 1s").unwrap(),
        r#""kv/a" must be a path that begins with /v1/"#
    );
    assert_eq!(
        error("resolve web..consul").unwrap(),
        r#""web..consul" must be a DNS name such as web.service.consul"#
    );
}
