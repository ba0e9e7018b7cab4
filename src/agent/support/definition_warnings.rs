//! Warnings about definitions that are valid but probably not what the operator wants.

use muster_model::{CheckDefinition, ServiceDefinition, is_dns_label};
use muster_node::local::lint;

/// One warning for each of `services` whose checks prove little, or whose name DNS cannot serve. `checks` are those
/// defined outside the services.
pub fn advice(services: &[ServiceDefinition], checks: &[CheckDefinition]) -> Vec<String> {
    let mut advice = Vec::new();
    for ServiceDefinition {
        spec, checks: own, ..
    } in services
    {
        let further = checks.iter().filter(|check| check.service_id == spec.id);
        if let Some(finding) = lint(own.iter().chain(further)) {
            advice.push(format!("service {:?}: {finding}", spec.id));
        }
        if let Some(limit) = limit_in_dns(&spec.name) {
            advice.push(format!(
                "service {:?}: its name {:?} {limit}",
                spec.id, spec.name
            ));
        }
    }
    advice
}

/// Why this service name cannot be looked up in DNS as it is.
fn limit_in_dns(name: &str) -> Option<String> {
    if is_dns_label(name) {
        return None;
    }
    if name.split('.').all(is_dns_label) {
        // `db.main.service` is the tag `db` of the service `main`.
        return Some(format!(
            "has dots: DNS has it as _{name}._tcp.service alone"
        ));
    }
    Some("cannot be looked up in DNS by most clients: that takes letters, digits, dashes and underscores, 63 at most".to_owned())
}

#[cfg(test)]
mod tests {
    use super::advice;
    use muster_api::definition::{check_from_json, service_from_json};

    #[test]
    fn checks_beside_a_service_count_for_it() {
        let services: Vec<_> = [
            r#"{"Name":"a","Check":{"TTL":"1s"}}"#,
            r#"{"Name":"b"}"#,
            r#"{"Name":"c","Check":{"HTTP":"x","Interval":"1s"}}"#,
        ]
        .map(|body| service_from_json(body.as_bytes()).unwrap())
        .into();
        let told = |checks: &[_]| {
            advice(&services, checks)
                .iter()
                .map(|text| text[..11].to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(told(&[]), ["service \"a\"", "service \"b\""]);
        let of_a =
            check_from_json(br#"{"Name":"x","ServiceID":"a","DNS":"ns","Interval":"1s"}"#).unwrap();
        assert_eq!(told(&[of_a]), ["service \"b\""]);
    }

    #[test]
    fn a_name_that_clients_cannot_ask_for_is_told() {
        let told = |name: &str| {
            let body = format!(r#"{{"Name":"{name}","Check":{{"HTTP":"x","Interval":"1s"}}}}"#);
            advice(&[service_from_json(body.as_bytes()).unwrap()], &[])
        };
        assert!(told("mail_relay").is_empty() && told("_x").is_empty());
        assert!(told("db.main")[0].contains("_db.main._tcp.service"));
        for name in ["a b", "a..b", &"x".repeat(64)] {
            assert!(
                told(name)[0].contains("cannot be looked up in DNS"),
                "{name}"
            );
        }
    }
}
