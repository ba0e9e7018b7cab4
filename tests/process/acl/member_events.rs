//! Member tags and the handlers of real agents.

use super::{CLOSED, ROOT, Site, client, server};
use std::fs;

#[test]
fn added_handlers_hear_only_what_is_new_visible_and_meant_for_them() {
    let site = Site::new("member-events");
    let (received, config) = (site.folder.join("heard"), site.folder.join("watch.hcl"));
    fs::write(&config, "member_tags { role = \"db\" }").unwrap();
    let server = server(&site, &[&format!("-config-file={}", config.display())]);
    let token =
        server.token(r#"event_prefix "" { policy = "read" } node_prefix "" { policy = "read" } node "n3" { policy = "deny" }"#).secret;
    server.prints(ROOT, "event -name=deploy old", &[]);
    server.until("the event is there", || {
        server.has("/v1/event/list", "deploy")
    });
    assert_eq!(server.prints(ROOT, "tags -set role=lb", &[]), "role=lb\n");
    let handler = format!(
        "echo $SERF_SELF_ROLE $SERF_EVENT $(cut -f1,3) >> '{}'",
        received.display()
    );
    let watches =
        ["member", "event"].map(|kind| format!("{{ type = {kind:?}, handler_type = \"serf\", handler = {handler:?}, token = {token:?} }}"));
    fs::write(
        &config,
        format!(
            "member_tags {{ role = \"db\" }}\nwatches = [{}]",
            watches.join(",")
        ),
    )
    .unwrap();
    server.prints(ROOT, "reload", &[]);
    let (lines, mut wanted) = (
        || fs::read_to_string(&received).unwrap_or_default(),
        String::new(),
    );
    let mut expect = |line: &str| {
        wanted += &format!("lb {line}\n");
        server.until(line, || lines().len() >= wanted.len());
        assert_eq!(lines(), wanted);
    };
    let (_hidden, web) = (
        client(&site, 3, &[CLOSED]),
        client(&site, 2, &[CLOSED, "-tag", "role=web"]),
    );
    expect("member-join n2 web");
    server.prints(ROOT, "event -name=deploy -member-tag role=web other", &[]);
    server.prints(ROOT, "event -name=deploy -member-tag role=lb new", &[]);
    expect("user new");
    assert!(
        web.run(ROOT, "tags -set dc=x -set role=x", &[])
            .1
            .contains("\"dc\" is reserved")
    );
    web.prints(ROOT, "tags -set role=cache", &[]);
    expect("member-update n2 cache");
    let listed = server.prints(ROOT, "members -tag role=cache", &[]);
    assert!(
        listed.lines().count() == 2 && listed.contains("\nn2 ") && listed.contains("client"),
        "{listed}"
    );
    web.prints(ROOT, "leave", &[]);
    expect("member-leave n2 cache");
    fs::write(&config, "member_tags { zone = \"a\" }").unwrap();
    server.prints(ROOT, "reload", &[]);
    assert_eq!(server.prints(ROOT, "tags", &[]), "zone=a\n");
    assert_eq!(server.prints(ROOT, "tags -delete zone", &[]), "");
}
