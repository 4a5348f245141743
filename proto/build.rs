//! Bakes the git hash into an optimised build, from `STARLING_COMMIT` or from the git checkout.

use std::env;
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    // Debug builds leave the hash out: with it, each commit would recompile all crates that depend on this one.
    if env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo:rustc-env=STARLING_GIT_HASH=debug");
        return;
    }
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    println!("cargo:rerun-if-env-changed=STARLING_COMMIT");
    let given = env::var("STARLING_COMMIT").ok().filter(|hash| !hash.is_empty());
    let hash = given.or_else(|| git(&["rev-parse", "--short=12", "HEAD"])).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo:rustc-env=STARLING_GIT_HASH={hash}");
    // The reflog of HEAD changes with every commit and checkout.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]) {
        println!("cargo:rerun-if-changed={log}");
    }
}
