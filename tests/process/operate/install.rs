//! Installing with cargo, outside the checkout.

use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "builds everything twice, which takes minutes"]
fn the_repository_and_the_crate_can_be_installed() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/try-install");
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("try-install");
    assert!(Command::new(script).arg(target).status().expect("the script runs").success());
}
