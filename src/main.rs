//! The `muster` program.

use std::process::ExitCode;

/// glibc's allocator is slow on the fragmented heap of a large catalog.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs the command line.
pub fn main() -> ExitCode {
    if cfg!(all(target_env = "gnu", target_feature = "crt-static")) {
        muster_runtime::tokio::resolver::avoid_nss();
    }

    let args: Vec<String> = std::env::args_os()
        .skip(1)
        .map(|arg| arg.to_string_lossy().into_owned())
        .collect();
    muster::run(&args)
}
