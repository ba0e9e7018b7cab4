//! `/debug/pprof/`.

use super::{Site, serving, text};
use flate2::read::GzDecoder;
use std::io::Read;

fn unpacked(body: &[u8]) -> String {
    let mut plain = Vec::new();
    GzDecoder::new(body).read_to_end(&mut plain).expect("gzip");
    text(&plain)
}

#[test]
fn with_enable_debug_the_profile_names_our_functions_and_the_others_say_that_they_are_empty() {
    let site = Site::new("profiles");
    let agent = serving(&site, "");
    let status = |path: &str| {
        agent
            .answer_to("GET", &format!("/debug/pprof/{path}"), "")
            .status
    };
    assert_eq!(["profile?seconds=1", "heap"].map(status), [404, 404]);
    agent.reload_with(&site, "enable_debug = true");
    assert_eq!(
        ["", "profile?seconds=x", "profile?seconds=3601", "none"].map(status),
        [200, 400, 400, 404]
    );
    for name in ["heap", "goroutine"] {
        assert!(
            unpacked(
                &agent
                    .answer_to("GET", &format!("/debug/pprof/{name}"), "")
                    .body
            )
            .contains("This profile is empty"),
            "{name}"
        );
    }
    let trace = text(
        &agent
            .answer_to("GET", "/debug/pprof/trace?seconds=1", "")
            .body,
    );
    assert!(
        trace.starts_with("go 1.11 trace") && trace.contains("This trace is empty"),
        "{trace}"
    );

    agent.wait_until("a profile has caught the agent at work", || {
        std::thread::scope(|scope| {
            let profile =
                scope.spawn(|| agent.answer_to("GET", "/debug/pprof/profile?seconds=1", ""));
            while !profile.is_finished() {
                agent.get("/v1/agent/metrics");
            }
            unpacked(&profile.join().expect("an answer").body).contains("muster_agent::")
        })
    });
}
