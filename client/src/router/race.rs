//! Decides the race between an attempt and its hedge. It has no side effects; `hedge.rs` carries the decisions out.
//!
//! The first attempt keeps running, so a hedge never makes a request fail. But the hedge may still be applied after the
//! first attempt has answered, and a key keeps no receipt of two kinds of answers. Those answers need a *confirmation*:
//!
//! - **A plain write has succeeded** (R38). The hedge could wake in a frozen node, and bring a replaced value back. So the
//!   client asks the first node for a receipt.
//! - **A strict key has refused the first copy of a write.** The hedge could still succeed. So the client repeats the
//!   write, and the key records the refusal of that retry.

use crate::attempt::AttemptError;

/// The kind of request in a race.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Race {
    PlainRead,
    PlainWrite,
    /// `is_first_copy` says whether the first attempt may be the first copy of its request.
    Strict {
        is_first_copy: bool,
    },
}

/// How an attempt has ended, from the least useful to the most useful.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    /// The attempt may have been carried out.
    Unknown,
    NothingDone,
    /// The key has refused the write, for example because its condition is not met.
    Verdict,
    Success,
}

/// What follows if the first attempt ends while the hedge still runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Return,
    WaitForHedge,
    /// Wait briefly for the hedge, and then confirm the answer.
    Confirm,
}

/// The result of a race in which both attempts have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Finish {
    pub hedge_counts: bool,
    pub needs_confirmation: bool,
}

impl Outcome {
    pub fn of<T>(result: &Result<T, AttemptError>) -> Outcome {
        result.as_ref().map_or_else(Outcome::of_error, |_| Outcome::Success)
    }

    pub fn of_error(error: &AttemptError) -> Outcome {
        match error {
            AttemptError::Final(error) if error.is_verdict() => Outcome::Verdict,
            error if error.may_have_written() => Outcome::Unknown,
            _ => Outcome::NothingDone,
        }
    }
}

impl Race {
    pub fn is_strict(self) -> bool {
        matches!(self, Race::Strict { .. })
    }

    /// Whether this outcome answers the request. A hedge with such an outcome wins at once.
    pub fn is_decided_by(self, outcome: Outcome) -> bool {
        outcome == Outcome::Success || (outcome == Outcome::Verdict && self.is_strict())
    }

    pub fn after_first(self, first: Outcome) -> Next {
        match (self, first) {
            (Race::PlainWrite, Outcome::Success) | (Race::Strict { is_first_copy: true }, Outcome::Verdict) => {
                Next::Confirm
            }
            _ if self.is_decided_by(first) => Next::Return,
            _ => Next::WaitForHedge,
        }
    }

    /// Of two failures of a strict request, the uncertain one never counts. It is recorded first, because it changes the
    /// meaning of a later refusal.
    pub fn finish(self, first: Outcome, hedge: Outcome) -> Finish {
        Finish {
            hedge_counts: if self.is_strict() { hedge >= first } else { hedge == Outcome::Success && first != hedge },
            needs_confirmation: self.after_first(first) == Next::Confirm && hedge == Outcome::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{NothingDone, Success, Unknown, Verdict};
    use super::*;

    const FIRST_COPY: Race = Race::Strict { is_first_copy: true };
    const RETRY: Race = Race::Strict { is_first_copy: false };
    const ALL: [Race; 4] = [Race::PlainRead, Race::PlainWrite, FIRST_COPY, RETRY];

    #[test]
    fn only_an_answer_without_a_receipt_needs_confirmation() {
        let confirms = |first| ALL.map(|race| race.finish(first, Unknown).needs_confirmation);
        assert_eq!([confirms(Success), confirms(Verdict)], [[false, true, false, false], [false, false, true, false]]);
        assert!(!FIRST_COPY.finish(Verdict, NothingDone).needs_confirmation);
    }

    #[test]
    fn a_hedge_never_makes_a_request_fail() {
        for race in ALL {
            for failure in [Unknown, NothingDone, Verdict] {
                assert!(!race.finish(Success, failure).hedge_counts && race.finish(failure, Success).hedge_counts);
            }
            assert_eq!(race.after_first(Unknown), Next::WaitForHedge);
        }
    }
}
