//! Minting dots. For each key, a replica keeps its own counter of the dots that it has minted (R2, R3).
//!
//! No dot may be minted twice. The clock of the object cannot prevent this. Suppose that a fallback coordinates a
//! write, hands its copy off and deletes it. For its next write the fallback would start from an empty clock, although
//! its first dot still exists elsewhere. So a replica stores its own counter in the record of the key ([`OwnCounter`]),
//! and deletes it with the record. Without a counter it starts a new history, under a new random birth.
//!
//! The counter is local. It is never sent, and never derived from a merged clock, because a clock could bring back the
//! counter of a deleted copy.
//!
//! A coordinator replicates a write while its own sync is still running. After a crash, peers can therefore know one
//! dot beyond the coordinator's counter: a *lost dot*. A lost dot is never minted again, because no history is
//! continued after a crash. If the disk refuses the commit, the store drops the counter.
//!
//! After a rollback of the whole cluster, clients can know any number of dots beyond the counter. These dots are never minted
//! again either, because no living peer confirms the next run.

use serde::{Deserialize, Serialize};

use crate::clock::{Clock, Dot, History};
use crate::fault::{self, Fault};
use crate::ids::{Birth, DirectoryId};

/// The last dot that this replica has minted for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnCounter {
    pub birth: Birth,
    pub counter: u64,
    /// The run of the directory in which the dot was minted.
    pub run: u64,
}

/// Which stored counters a replica may continue. For any other counter it starts a new history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrustedCounters {
    /// Only counters of the current run. An earlier run may have crashed after peers got dots that were never synced
    /// here, or the directory may be an old copy.
    OfThisRun,
    /// Counters of this run number and later. Every run since then has ended cleanly, and a majority of peers has
    /// confirmed each start.
    Since(u64),
}

/// A clock covers dots of this replica that the replica has not minted, in a history that it continues. Another
/// copy of this directory must be minting dots too, so this node has to stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("directory {directory} was copied: it has minted {minted} dots of birth {birth}, and a peer knows dot {seen}")]
pub struct DirectoryCopied {
    pub directory: DirectoryId,
    pub birth: Birth,
    pub minted: u64,
    pub seen: u64,
}

/// Mints the dots of one directory during one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DotGenerator {
    pub directory: DirectoryId,
    pub run: u64,
    pub trusted: TrustedCounters,
}

impl DotGenerator {
    /// The next dot, and the counter to store with it. `fresh` is a new random birth, used if a new history has to
    /// begin.
    pub fn mint(&self, own: Option<OwnCounter>, fresh: Birth) -> (Dot, OwnCounter) {
        let fresh = if own.is_none() && fault::is_on(Fault::NoOwnCounter) { Birth(0) } else { fresh };
        let next = match own.filter(|own| self.may_continue(own)) {
            Some(own) => OwnCounter { birth: own.birth, counter: own.counter + 1, run: self.run },
            None => OwnCounter { birth: fresh, counter: 1, run: self.run },
        };
        let history = History { directory: self.directory, birth: next.birth };
        (Dot { history, counter: next.counter }, next)
    }

    /// # Errors
    /// [`DirectoryCopied`] if `seen` is ahead of a counter that would be continued.
    pub fn check(&self, own: Option<&OwnCounter>, seen: &Clock) -> Result<(), DirectoryCopied> {
        let Some(own) = own else { return Ok(()) };
        let seen = seen.counter(&History { directory: self.directory, birth: own.birth });
        let has_ended = !self.may_continue(own) && !fault::is_on(Fault::LostDotMeansCopy);
        if seen <= own.counter || has_ended {
            return Ok(());
        }
        Err(DirectoryCopied { directory: self.directory, birth: own.birth, minted: own.counter, seen })
    }

    /// Like [`DotGenerator::check`], for a clock that is about to be merged. If the clock contains a lost dot, the
    /// counter is dropped, which ends its history.
    pub(crate) fn merge(&self, own: &mut Option<OwnCounter>, seen: &Clock) -> Result<(), DirectoryCopied> {
        self.check(own.as_ref(), seen)?;
        own.take_if(|own| seen.counter(&History { directory: self.directory, birth: own.birth }) > own.counter);
        Ok(())
    }

    fn may_continue(&self, own: &OwnCounter) -> bool {
        if fault::is_on(Fault::TrustCountersAfterCrash) {
            return true;
        }
        match self.trusted {
            TrustedCounters::OfThisRun => own.run == self.run,
            TrustedCounters::Since(run) => own.run >= run,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minter(run: u64, trusted: TrustedCounters) -> DotGenerator {
        DotGenerator { directory: DirectoryId(1), run, trusted }
    }

    #[test]
    fn a_history_continues_within_a_run_and_after_a_clean_stop_but_not_after_a_crash() {
        let (first, own) = minter(1, TrustedCounters::OfThisRun).mint(None, Birth(10));
        let (second, own) = minter(1, TrustedCounters::OfThisRun).mint(Some(own), Birth(11));
        assert_eq!((first.counter, second.counter), (1, 2));
        assert_eq!(second.history.birth, Birth(10));

        let (after_crash, _) = minter(2, TrustedCounters::OfThisRun).mint(Some(own), Birth(12));
        assert_eq!((after_crash.history.birth, after_crash.counter), (Birth(12), 1));
        let (after_clean_stop, own) = minter(2, TrustedCounters::Since(1)).mint(Some(own), Birth(13));
        assert_eq!((after_clean_stop.history.birth, after_clean_stop.counter), (Birth(10), 3));
        assert_eq!(own.run, 2);
    }

    #[test]
    fn a_clock_ahead_of_the_own_counter_means_that_the_directory_was_copied() {
        let minter = minter(1, TrustedCounters::OfThisRun);
        let (dot, own) = minter.mint(None, Birth(10));
        let mut seen = Clock::default();
        seen.advance(dot.history, 1);
        assert!(minter.check(Some(&own), &seen).is_ok());
        seen.advance(dot.history, 2);
        assert!(minter.check(Some(&own), &seen).is_err());
        assert!(minter.check(None, &seen).is_ok(), "without an own counter there is nothing to compare");
    }

    #[test]
    fn only_an_ended_history_can_have_lost_dots() {
        let (dot, own) = minter(1, TrustedCounters::OfThisRun).mint(None, Birth(10));
        let merged = |trusted, counter| {
            let (mut seen, mut own) = (Clock::default(), Some(own));
            seen.advance(dot.history, counter);
            minter(2, trusted).merge(&mut own, &seen).ok().map(|()| own)
        };
        assert_eq!(
            [1, 2, 3].map(|seen| merged(TrustedCounters::Since(2), seen)),
            [Some(Some(own)), Some(None), Some(None)]
        );
        assert_eq!(merged(TrustedCounters::Since(1), 2), None);
    }
}
