//! Prints a run line by line, and computes a fingerprint by which two runs are compared.

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};

use xxhash_rust::xxh3::Xxh3;

use crate::kernel::time::{self, SimTime};
use crate::names;

#[derive(Debug, Clone, Copy, Default)]
pub enum Verbosity {
    #[default]
    Silent,
    /// Leaves out handshakes, the creation of the cluster, and repeated reads at the end.
    Main,
    All,
}

/// Hides lines about other keys.
#[derive(Debug, Clone)]
pub struct KeyFilter {
    pub key: String,
    pub others: Vec<String>,
}

/// Clones write to the same transcript.
#[derive(Clone)]
pub struct Transcript {
    inner: Arc<Mutex<Inner>>,
    /// The region whose lines this clone writes.
    region: Option<usize>,
}

struct Inner {
    verbosity: Verbosity,
    filter: Option<KeyFilter>,
    is_muted: bool,
    fingerprint: Xxh3,
    events: u64,
}

impl Inner {
    fn prints_details(&self) -> bool {
        match self.verbosity {
            Verbosity::Silent => false,
            Verbosity::Main => !self.is_muted,
            Verbosity::All => true,
        }
    }
}

impl Transcript {
    pub fn new(verbosity: Verbosity, filter: Option<KeyFilter>) -> Transcript {
        let inner = Inner { verbosity, filter, is_muted: false, fingerprint: Xxh3::new(), events: 0 };
        Transcript { inner: Arc::new(Mutex::new(inner)), region: None }
    }

    pub fn of_region(&self, region: Option<usize>) -> Transcript {
        Transcript { region, ..self.clone() }
    }

    /// Puts the region before a text, as in `[b] n1`.
    pub fn tagged(&self, text: &str) -> String {
        self.region.map_or_else(|| text.to_owned(), |region| format!("[{}] {text}", names::region(region)))
    }

    pub fn is_printed(&self) -> bool {
        !matches!(self.lock().verbosity, Verbosity::Silent)
    }

    /// Records an event that is part of the run: it counts in the fingerprint, and is printed even while muted.
    pub fn note(&self, who: &str, what: impl Display) {
        let text = what.to_string();
        self.add_to_fingerprint(text.as_bytes());
        if self.is_printed() {
            self.print_line(who, &text);
        }
    }

    /// Prints a detail. The closures are called only if it is printed.
    pub fn print(&self, who: impl FnOnce() -> String, what: impl FnOnce() -> String) {
        if self.lock().prints_details() {
            self.print_line(&who(), &what());
        }
    }

    /// Prints a detail only under [`Verbosity::All`].
    pub fn print_verbose(&self, who: impl FnOnce() -> String, what: impl FnOnce() -> String) {
        if matches!(self.lock().verbosity, Verbosity::All) {
            self.print_line(&who(), &what());
        }
    }

    /// Prints a detail that concerns no key, unless there is a [`KeyFilter`].
    pub fn print_unless_filtered(&self, who: impl FnOnce() -> String, what: impl FnOnce() -> String) {
        if self.lock().filter.is_none() {
            self.print(who, what);
        }
    }

    /// Prints a violation, even while muted.
    pub fn print_violation(&self, what: impl FnOnce() -> String) {
        if self.is_printed() {
            self.print_line("!!", &what());
        }
    }

    /// While muted, details are printed only under [`Verbosity::All`].
    pub fn mute(&self, is_muted: bool) {
        self.lock().is_muted = is_muted;
    }

    fn print_line(&self, who: &str, text: &str) {
        let is_hidden = self.lock().filter.as_ref().is_some_and(|KeyFilter { key, others }| {
            !text.contains(key.as_str()) && others.iter().any(|other| text.contains(other.as_str()))
        });
        if !is_hidden {
            println!("{:>9}  {:<9} {text}", time::now().to_string(), self.tagged(who));
        }
    }

    pub fn add_to_fingerprint(&self, event: &[u8]) {
        let SimTime(now) = time::now();
        let mut inner = self.lock();
        inner.events += 1;
        inner.fingerprint.update(&now.to_le_bytes());
        inner.fingerprint.update(event);
    }

    /// Two runs with the same fingerprint had the same events at the same times.
    pub fn fingerprint(&self) -> String {
        let inner = self.lock();
        format!("{:016x}-{}", inner.fingerprint.digest(), inner.events)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
