//! The only way for a test to pass without running.
//!
//! Skip for a missing program or privilege only. Once those are there, a set-up that fails is a failure.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Set to anything, it turns every skip into a failure.
pub const NO_SKIP: &str = "MUSTER_TEST_NO_SKIP";

/// Programs that count as missing although they are installed, separated by commas.
pub const WITHOUT: &str = "MUSTER_TEST_WITHOUT";

/// Reports that the calling test does not run, and why. The caller then returns.
pub fn skip(reason: &str) {
    assert!(
        std::env::var_os(NO_SKIP).is_none(),
        "{NO_SKIP} is set, and this test cannot run: {reason}"
    );
    // The harness captures `eprintln!` and hides it when a test passes. One write on a line of its own keeps the
    // report whole among the output of other threads: the CI scripts count these lines.
    let report = format!(
        "\nSKIPPED {}: {reason}\n",
        std::thread::current().name().unwrap_or("a test")
    );
    std::io::stderr()
        .write_all(report.as_bytes())
        .expect("standard error is open");
}

/// The path of the first of `names` that is installed, or a [`skip`]. A name is a program or an absolute path.
pub fn program(names: &[&str]) -> Option<PathBuf> {
    let excluded = std::env::var(WITHOUT).unwrap_or_default();
    if let Some(name) = names
        .iter()
        .find(|name| excluded.split(',').any(|excluded| excluded == **name))
    {
        skip(&format!("{WITHOUT} excludes {name}"));
        return None;
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    // Daemons are not on the PATH of an ordinary user.
    let directories: Vec<PathBuf> = std::env::split_paths(&path)
        .chain([Path::new("/usr/sbin").to_owned()])
        .collect();
    let found = names
        .iter()
        .flat_map(|name| {
            directories
                .iter()
                .map(move |directory| directory.join(name))
        })
        .find(|file| file.is_file());
    if found.is_none() {
        skip(&format!("{} is not installed", names.join(" or ")));
    }
    found
}

/// Whether all of `names` are installed. If not, that is a [`skip`].
pub fn has_programs(names: &[&str]) -> bool {
    names.iter().all(|name| program(&[name]).is_some())
}

/// Whether the shell command `probe` succeeds. If not, that is a [`skip`] for the lack of `what`.
pub fn has(what: &str, probe: &str) -> bool {
    let succeeds = Command::new("sh")
        .args(["-c", probe])
        .output()
        .expect("there is a shell")
        .status
        .success();
    if !succeeds {
        skip(&format!("it needs {what}: `{probe}` fails"));
    }
    succeeds
}

/// Whether this process may create network, mount and PID namespaces. If not, that is a [`skip`].
pub fn has_namespaces() -> bool {
    has_programs(&["ip", "unshare"])
        && has(
            "root with CAP_SYS_ADMIN",
            "unshare --net --mount --pid --fork --mount-proc true",
        )
}
