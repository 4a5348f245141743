//! The version and the commit that a process reports.
//!
//! Each binary's `main` supplies the commit. If a library contained it, every commit would recompile that library and all
//! crates above it.

use std::sync::OnceLock;

/// The version without a commit. It remains for code that was written against earlier releases. Use [`build_id`].
#[doc(hidden)]
pub const BUILD: &str = concat!(env!("CARGO_PKG_VERSION"), " (unknown)");

/// What a debug build reports in place of its commit.
const DEBUG: &str = "debug";

static BUILD_ID: OnceLock<String> = OnceLock::new();

/// For example `0.2.0 (0123456789ab)`. Without a commit, the brackets hold `debug` or `unknown`.
pub fn build_id() -> &'static str {
    BUILD_ID.get_or_init(|| describe(None))
}

/// Has no effect after the first call of [`build_id`].
pub fn set_commit(commit: Option<&str>) {
    BUILD_ID.get_or_init(|| describe(commit));
}

/// Whether this [`build_id`] belongs to a debug build, which is much slower than an optimised one.
pub fn is_debug_build(build_id: &str) -> bool {
    build_id.ends_with(&format!("({DEBUG})"))
}

fn describe(commit: Option<&str>) -> String {
    let commit = commit.filter(|commit| !commit.is_empty()).unwrap_or("unknown");
    format!("{} ({})", env!("CARGO_PKG_VERSION"), if cfg!(debug_assertions) { DEBUG } else { commit })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_debug_build_is_taken_for_one() {
        assert_eq!(is_debug_build(build_id()), cfg!(debug_assertions));
        assert!(!is_debug_build("0.1.4 (0123456789ab)"));
        assert!(!is_debug_build(BUILD));
    }
}
