//! `auto_reload_config`.

use super::{ALONE, Agent, Site};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

/// Replaces the files of a directory as Kubernetes does: each is a link through `..data`, which is swapped.
fn project(dir: &Path, version: &str, files: &[(&str, &str)]) {
    fs::create_dir_all(dir.join(version)).expect("a directory");
    for (name, text) in files {
        fs::write(dir.join(version).join(name), text).expect("written");
        if !dir.join(name).is_symlink() {
            symlink(format!("..data/{name}"), dir.join(name)).expect("a link");
        }
    }
    symlink(version, dir.join("..next")).expect("a link");
    fs::rename(dir.join("..next"), dir.join("..data")).expect("swapped");
}

fn has_service(agent: &Agent, name: &str) -> bool {
    agent
        .json("/v1/agent/services")
        .is_some_and(|services| services.get(name).is_some())
}

#[test]
fn files_that_are_swapped_added_broken_and_removed_are_reloaded() {
    let site = Site::new("auto-reload");
    let (dir, service) = (site.folder.join("config"), |name: &str| {
        format!("service {{ name = {name:?} }}")
    });
    project(&dir, "..1", &[("a.hcl", &service("one"))]);
    let agent = site
        .agent(
            1,
            &[
                "-auto-reload-config",
                "-hcl",
                ALONE,
                &format!("-config-dir={}", dir.display()),
            ],
        )
        .started();
    agent.wait_until("it starts", || has_service(&agent, "one"));
    project(&dir, "..2", &[("a.hcl", &service("two"))]);
    agent.wait_until("the swap is seen", || {
        has_service(&agent, "two") && !has_service(&agent, "one")
    });
    fs::write(dir.join("b.hcl"), "service {").expect("written");
    agent.wait_until("the error is logged", || {
        agent.said().contains("auto_reload_config: reload failed")
    });
    assert!(has_service(&agent, "two"));
    fs::write(dir.join("b.hcl"), service("three")).expect("written");
    agent.wait_until("the repair is seen", || has_service(&agent, "three"));
    fs::remove_file(dir.join("b.hcl")).expect("removed");
    agent.wait_until("the removal is seen", || !has_service(&agent, "three"));
}

#[test]
#[ignore = "long tier"]
fn certificates_and_cas_that_are_swapped_are_reloaded() {
    let site = Site::new("auto-reload-tls");
    let pem = |name: &str| {
        fs::read_to_string(format!(
            "{}/tests/tls/agents/{name}.pem",
            env!("CARGO_MANIFEST_DIR")
        ))
        .expect("PEM")
    };
    let (own, cas) = (site.folder.join("own"), site.folder.join("cas"));
    project(&own, "..1", &[("server.pem", &pem("server"))]);
    project(&cas, "..1", &[("ca.pem", &pem("authority"))]);
    let hcl = format!(
        "auto_reload_config = true ca_path = {cas:?} cert_file = {0:?} key_file = {0:?}",
        own.join("server.pem")
    );
    let agent = super::serving(&site, &hcl);
    let reloads = || agent.said().matches("changed=\"certificates\"").count();
    project(
        &cas,
        "..2",
        &[("ca.pem", &(pem("authority") + &pem("next_authority")))],
    );
    agent.wait_until("the CAs are reloaded", || reloads() >= 1);
    let before = reloads();
    project(&own, "..2", &[("server.pem", &pem("next_server"))]);
    agent.wait_until("the certificate is reloaded", || reloads() > before);
}
