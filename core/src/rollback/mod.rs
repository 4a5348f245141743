//! Noticing that a data directory has gone back to a snapshot.
//!
//! A directory cannot tell that by itself, because a snapshot looks like a crash or a clean stop. So *witnesses* remember a
//! [`Watermark`] of the directory, and later ask whether its [`RunChain`] still has that watermark. Comparing counts is not
//! enough, because a directory that has gone back counts up again.
//!
//! | witness | if the watermark is lost |
//! | --- | --- |
//! | a peer (R34) | the directory is an old copy, and retires |
//! | a [cursor](crate::feed::Cursor) of the feed (R35) | the consumer gets a reset |
//! | a linked region (R36) | an [`Audit`] decides whether the link stops |

mod audit;
mod witnessed;

use serde::{Deserialize, Serialize};

pub use self::audit::Audit;
pub use self::witnessed::{RegionRecord, Witnessed};
use crate::fault::{self, Fault};
use crate::ids::Run;

/// The most runs that a directory remembers.
pub const MAX_RUNS: usize = 1024;

/// How far a directory has come. No crash loses a watermark, because only synced commits count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermark {
    pub run: Run,
    /// The commits of this run and of all earlier runs.
    pub commits: u64,
}

/// A directory's answer about a watermark that a witness remembers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatermarkCheck {
    /// With the directory's present watermark. A read-only store has none.
    Kept(Option<Watermark>),
    Lost,
}

/// The watermarks at which the last runs of a directory began. Each run has ended where the next run began.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RunChain(Vec<Watermark>);

impl RunChain {
    /// The chain with a further run, which begins at `start`.
    #[must_use]
    pub fn with_run(mut self, start: Watermark) -> RunChain {
        self.0.push(start);
        self.0.drain(..self.0.len().saturating_sub(MAX_RUNS));
        self
    }

    /// The run directly before `run`. None if an older release has made that run.
    pub fn run_before(&self, run: Run) -> Option<Run> {
        self.0.iter().map(|start| start.run).find(|before| before.counter + 1 == run.counter)
    }

    /// Whether the directory has ever been at `seen`. It has `commits` now.
    pub fn has_reached(&self, seen: Watermark, commits: u64) -> bool {
        let end = match self.0.iter().position(|start| start.run == seen.run) {
            Some(at) => self.0.get(at + 1).map_or(commits, |next| next.commits),
            // The chain has dropped this run, so only the count is compared.
            None if self.0.len() == MAX_RUNS && seen.run.counter < self.0[0].run.counter => self.0[0].commits,
            None => return false,
        };
        seen.commits <= end || fault::is_on(Fault::IgnoreCommitCount)
    }
}
