//! `muster acl`, against a real server.

use super::{ROOT, Site, column, secrets, server};
use muster_model::Timestamp;
use serde_json::json;
use std::time::UNIX_EPOCH;

#[test]
fn policies_roles_and_tokens_are_printed_in_consuls_columns() {
    let site = Site::new("acl-commands");
    let server = server(&site, &[]);
    let acl = |line: &str| server.prints(ROOT, &format!("acl {line}"), &[]);
    let rules = r#"key_prefix "app/" { policy = "write" } key "app/x" { policy = "read" } key "job/" { policy = "write" }"#;
    let made = server.prints(
        ROOT,
        "acl policy create -name=p1 -valid-datacenter=dc1 -valid-datacenter=dc2 -rules",
        &[rules],
    );
    let (code, refusal) = server.run(ROOT, "acl policy create -name=p0 -valid-datacenter=", &[]);
    assert!(code == 1 && refusal.contains("is empty"), "{refusal}");

    let policy = column(&made, "ID:");
    assert_eq!(
        made,
        format!(
            "ID:           {policy}\nName:         p1\nDescription:  \nDatacenters:  dc1, dc2\nRules:\n{rules}\n"
        )
    );
    assert_eq!(
        acl("policy update -name=p1 -description=d"),
        made.replace("Description:  ", "Description:  d")
    );
    let role = column(
        &acl(&format!("role create -name=r1 -policy-id={}", &policy[..8])),
        "ID:",
    );
    acl(&format!(
        "role update -id={role} -service-identity=db:dc1,dc2"
    ));
    let grants = format!(
        "   Policies:\n      {policy} - p1\n   Service Identities:\n      db (Datacenters: dc1, dc2)\n"
    );
    assert_eq!(
        acl("role list"),
        format!("r1:\n   ID:           {role}\n   Description:  \n{grants}\n")
    );
    let made = acl("token create -role-name=r1 -node-identity=n9:dc1 -expires-ttl=1h -local");
    assert!(
        made.ends_with(&format!(
            " +0000 UTC\nRoles:\n   {role} - r1\nNode Identities:\n   n9 (Datacenter: dc1)\n\n"
        )),
        "{made}"
    );
    let (accessor, secret) = (
        column(&made, "AccessorID:       "),
        column(&made, "SecretID:"),
    );
    assert_eq!(server.prints(&secret, "acl token read -self", &[]), made);
    assert!(
        acl(&format!("token clone -id={accessor} -format=json"))
            .starts_with("{\n    \"CreateIndex\": ")
    );

    let denial =
        format!("token with AccessorID '{accessor}' lacks permission 'key:write' on \"app/x\"");
    assert!(
        server
            .run(&secret, "kv put app/x 1", &[])
            .1
            .contains(&denial)
    );
    let why = acl(&format!("why -accessor={accessor} key:write app/x"));
    assert!(
        why.starts_with(&format!(
            "Denied: {denial}\nBecause: policy \"p1\" says key \"app/x\" {{ policy = \"read\" }}\n"
        )),
        "{why}"
    );
    assert!(
        why.ends_with("   p1 (by role r1): key_prefix \"app/\" { policy = \"write\" }\n"),
        "{why}"
    );
    assert!(
        server
            .prints(&secret, "acl why key:write app/y", &[])
            .starts_with("Allowed")
    );
    let why = acl(&format!("why -accessor={accessor} key:write job/1"));
    assert!(
        why.contains("key \"job/\" { policy = \"write\" }, which matches only that exact name"),
        "{why}"
    );

    // Nothing is dropped without a warning.
    assert_eq!(
        acl(&format!("token update -id={accessor} -description=d")),
        made.replace("Description:      ", "Description:      d")
    );
    assert!(
        acl(&format!(
            "token update -id={accessor} -node-identity=n8:dc1"
        ))
        .contains("Warning: the token no longer has n9.")
    );
    assert_eq!(
        server
            .run(ROOT, "acl policy create -name=p2 -format=xml", &[])
            .0,
        1
    );
    assert_eq!(
        server.run(ROOT, "acl policy read -name=p2", &[]).1,
        "Error determining policy ID: No such policy with name p2\n"
    );

    let listed = server.prints(
        &server.token("acl = \"read\"").secret,
        "acl token list",
        &[],
    );
    assert_eq!(
        listed.matches("SecretID:         <hidden>").count(),
        listed.matches("AccessorID:").count()
    );
    assert_eq!(
        acl(&format!("token delete -id={accessor}")),
        format!("Token \"{accessor}\" deleted successfully\n")
    );
}

#[test]
#[ignore = "long tier"]
fn an_archive_brings_tokens_back_on_request_and_a_reset_file_allows_one_more_bootstrap() {
    let site = Site::new("acl-recovery");
    let (server, archive) = (
        server(&site, &[]),
        site.folder.join("archive").display().to_string(),
    );
    let old = server.token("");
    server.prints(ROOT, "snapshot save", &[&archive]);
    let inspected = server.prints("", "snapshot inspect", &[&archive]);
    assert!(inspected.contains("ACLToken"), "{inspected}");
    secrets::assert_absent("snapshot inspect", inspected.as_bytes());
    server.prints(ROOT, "acl token delete -id", &[&old.accessor]);
    let new = server.token("");
    let statuses = || {
        [&old, &new].map(|token| {
            server
                .ask(&token.secret, "GET /v1/agent/services", "")
                .status
        })
    };
    assert_eq!(statuses(), [403, 200]);

    let printed = server.prints(ROOT, "snapshot restore", &[&archive]);
    let left_out = format!("-revive-tokens brings them back:\n    {}", old.accessor);
    assert!(printed.contains(&left_out), "{printed}");
    assert_eq!(statuses(), [403, 403]);
    server.prints(ROOT, "snapshot restore -revive-tokens", &[&archive]);
    assert_eq!(statuses(), [200, 403]);

    let (refusal, file) = (
        server.run("", "acl bootstrap", &[]).1,
        site.folder.join("n1/acl-bootstrap-reset"),
    );
    // Twice, as after a second `echo N >> FILE`.
    std::fs::write(
        &file,
        refusal
            .split("reset index:")
            .nth(1)
            .expect(&refusal)
            .replace(')', "\n")
            .repeat(2),
    )
    .unwrap();
    let secret = column(&server.prints("", "acl bootstrap", &[]), "SecretID:");
    server.prints(&secret, "acl token list", &[]);
    assert!(!file.exists() && server.run("", "acl bootstrap", &[]).0 == 1);
}

#[test]
fn a_token_reads_back_as_it_was_written() {
    let site = Site::new("acl-spelling");
    let server = server(&site, &[]);
    let in_two_hours = Timestamp::from_unix_nanos(UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64)
        .rfc3339()
        .replace('Z', "-02:00");
    let templated =
        json!([{"TemplateName": "builtin/service", "TemplateVariables": {"name": "web"}}]);
    let sent = json!({"AccessorID": "00000000-DEAD-BEEF-0000-000000000000", "ExpirationTime": in_two_hours, "TemplatedPolicies": templated});
    let made = server.must(ROOT, "PUT /v1/acl/token", &sent);
    let updated = server.must(
        ROOT,
        "PUT /v1/acl/token/00000000-dead-beef-0000-000000000000",
        &made,
    );
    assert!(
        sent.as_object()
            .unwrap()
            .iter()
            .all(|(field, value)| updated[field] == *value),
        "{updated}"
    );
}

#[test]
fn templates_come_from_files_and_an_expanded_token_shows_every_rule() {
    let site = Site::new("acl-expanded");
    let server = server(&site, &[]);
    let file = site.folder.join("templates.hcl").display().to_string();
    let templates = ["web", "db"]
        .map(|name| format!("TemplatedPolicy \"builtin/service\" {{ Name = {name:?} }}\n"));
    std::fs::write(
        &file,
        templates.concat() + r#"TemplatedPolicy "builtin/dns" {}"#,
    )
    .expect("written");
    server.prints(
        ROOT,
        "acl policy create -name=team/web -rules",
        &[r#"identity_prefix "" { policy = "read" } operator = "read""#],
    );
    assert!(
        server.has("/v1/acl/policy/name/team/web", "team/web")
            && server.has("/v1/acl/policy/name/team%2Fweb", "team/web")
    );
    let role = column(
        &server.prints(
            ROOT,
            "acl role create -name=r -policy-name=team/web -templated-policy-file",
            &[&file],
        ),
        "ID:",
    );
    let token = column(
        &server.prints(ROOT, "acl token create -role-name=r -expires-ttl=720h", &[]),
        "AccessorID:",
    );
    let expanded = server.prints(ROOT, "acl token read -expanded -id", &[&token]);
    for part in [
        "\tRole Name: r\n",
        "\t\t\tPolicy Name: team/web\n",
        r#"operator = "read""#,
        r#"service "web""#,
        r#"service "db""#,
        "query_prefix",
    ] {
        assert!(expanded.contains(part), "{part} in {expanded}");
    }
    let update = |flags: &str| {
        server
            .prints(ROOT, &format!("acl role update -id={role} {flags}"), &[])
            .matches("builtin/")
            .count()
    };
    assert_eq!(
        update("-append-templated-policy=builtin/node -var=name:n1"),
        4
    );
    assert_eq!(update("-replace-templated-policy=builtin/dns"), 1);
}
