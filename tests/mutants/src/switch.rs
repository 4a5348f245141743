//! Tells whether a mutant is on. `starling-core` gets a copy of this file in the scratch tree, for the branches that
//! [`rewrite`](crate::rewrite) adds.

use std::fs::File;
use std::io::Write as _;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The maximum number of mutants in a run. The whole repository has fewer.
pub const MAX_MUTANTS: usize = 1 << 16;

static ON: LazyLock<Option<usize>> = LazyLock::new(|| std::env::var("MUTANT").ok()?.parse().ok());

/// Where to write which mutants are reached.
static RECORD: LazyLock<Option<File>> = LazyLock::new(|| {
    let path = std::env::var_os("MUTANTS_REACHED")?;
    Some(File::options().create(true).append(true).open(path).expect("the record can be written"))
});
static REACHED: [AtomicBool; MAX_MUTANTS] = [const { AtomicBool::new(false) }; MAX_MUTANTS];

pub fn is_on(mutant: usize) -> bool {
    if let Some(mut record) = RECORD.as_ref()
        && !REACHED[mutant].swap(true, Ordering::Relaxed)
    {
        // Write at once, because a signal may kill the test. Use a single call, because several threads write to the
        // file.
        record.write_all(format!("{mutant}\n").as_bytes()).expect("the record can be written");
    }
    *ON == Some(mutant)
}
