//! Faults that no input causes, injected by replacing functions of the C library.

use super::{Agent, Site, text};
use std::fs;
use std::process::Command;
use test_support::skip::has_programs;

const INCLUDES: &str = "
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
";

/// Compiles `source`, for `agent` to load when it starts. Returns `false` if the test is skipped.
pub(super) fn preload(site: &Site, agent: &mut Agent, source: &str) -> bool {
    if !has_programs(&["cc"]) {
        return false;
    }

    fs::write(site.folder.join("preload.c"), [INCLUDES, source].concat()).expect("written");
    let compiled = Command::new("cc")
        .current_dir(&site.folder)
        .args(["-shared", "-fPIC", "-o", "preload.so", "preload.c"])
        .output()
        .expect("the compiler runs");
    assert!(compiled.status.success(), "{}", text(&compiled.stderr));

    let library = site.folder.join("preload.so").display().to_string();
    agent.variables.push(("LD_PRELOAD", library));
    true
}
