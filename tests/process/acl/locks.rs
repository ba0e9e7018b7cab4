//! `muster lock` with the minimal permissions.

use super::{ROOT, Site, server};
use std::process::Stdio;

#[test]
fn key_write_and_session_write_are_enough_for_holder_guard_and_who() {
    let site = Site::new("acl-lock");
    let server = server(&site, &[]);
    server.until("its health is known", || {
        server.has("/v1/health/node/n1", "serfHealth")
    });
    let token = server
        .token(
            "key_prefix \"x/\" { policy = \"write\" }\nsession_prefix \"\" { policy = \"write\" }",
        )
        .secret;
    let file = site.folder.join("token");
    std::fs::write(&file, &token).expect("written");
    let mut command = super::super::muster();
    command
        .args([
            "lock",
            "-ttl=1h",
            "-lock-delay=60s",
            "-pass-stdin",
            "-http-addr",
            &server.http,
            "-token-file",
        ])
        .arg(&file);
    let mut holder = command
        .args(["x", "cat"])
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("it runs");
    // Keeps the command running until its guard terminates it.
    let _stdin = holder.stdin.take();
    server.until("it holds", || {
        server
            .prints(&token, "lock -who x", &[])
            .contains("holder  n1    2")
    });
    assert_eq!(server.prints(ROOT, "kv get x/.lock", &[]), "n1\n");
    let (code, refused) = server.run(&token, "lock -who y", &[]);
    assert!(code == 1 && refused.contains("403"), "{refused}");
    std::fs::remove_file(&file).expect("removed");
    holder.kill().expect("our own child");
    holder.wait().expect("our own child");
    server.prints(&token, "lock -try=40s x true", &[]);
}
