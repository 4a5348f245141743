//! The name of a transaction in a backup. A new cluster would otherwise apply a repetition of a restored transaction
//! again.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{AttemptId, Call, Decide, Proposal, Step, Transaction, Verdict};
use crate::codec::{self, DecodeError};
use crate::ids::RequestId;
use crate::name::ObjectKey;
use crate::strict::{Attempt, Claim};
use crate::wall::WallTime;

const WHAT: &str = "a saved name of a transaction";

/// The state of a name's home, as scans and feeds of [`Transaction::names_bucket`] show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedName {
    pub home: Bytes,
    /// The encoded digest and verdict of the transaction.
    pub verdict: Bytes,
    /// The name is free again after this time.
    pub until: WallTime,
}

impl SavedName {
    /// No name is in use for longer than this: the highest `transaction_name_ttl`, and an hour for wrong clocks.
    pub const MAX_AGE: Duration = Duration::from_hours(25);
    /// The most names that one call restores.
    pub const MAX_PER_CALL: usize = 256;

    /// The call that gives the home this verdict, unless the home has a verdict already.
    ///
    /// # Errors
    /// The name is damaged.
    pub fn restoring_call(&self, now: WallTime, random: u64) -> Result<Call, DecodeError> {
        let (digest, verdict): (u64, Verdict) = codec::decode(&self.verdict, self.verdict.len(), WHAT)?;
        let key = ObjectKey::new(Transaction::names_bucket(), self.home.clone());
        let key = key.map_err(|error| DecodeError::invalid(WHAT, error))?;
        let decide = Decide {
            attempt: AttemptId { date: now, nonce: AttemptId::RESTORED },
            claim: Claim { request: RequestId::dated(now, random), date: now, attempt: Attempt::First, digest },
            name_holds_for: Some(now.until(self.until).min(SavedName::MAX_AGE)),
            proposal: match verdict {
                Verdict::Committed(_) => Proposal::Commit { intents: Vec::new(), own: None },
                Verdict::Failed(failure) => Proposal::Fail(failure),
            },
        };
        Ok(Call { key, step: Step::Decide(Box::new(decide)), may_wait: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::BucketType;
    use crate::object::Object;
    use crate::strict::{Ballot, Moment, Register};
    use crate::transaction::{ActionFailure, Answer, FailureReason};

    const NOW: WallTime = WallTime(1 << 40);
    const DIGEST: u64 = 7;

    fn restored_home(verdict: &'static [u8]) -> Object {
        let name =
            SavedName { home: "home".into(), verdict: verdict.into(), until: NOW.after(Duration::from_hours(1)) };
        let moment = Moment { now: NOW, retry_window: Duration::from_secs(10), lapsed: None };
        let mut home = Register::open(BucketType::OrderedStrict, &Object::default(), moment).unwrap();
        home.take_step(&name.restoring_call(NOW, 1).unwrap().step, Ballot(1));
        home.into_object(Ballot(1))
    }

    fn answer_of(home: &Object) -> Option<Answer> {
        Answer::of_earlier_request(&Register::named_verdict(home, DIGEST).unwrap(), None)
    }

    /// Backups contain these bytes. If this test fails, fix the code and not the test.
    #[test]
    fn a_restored_commit_is_in_doubt_and_a_restored_failure_is_final() {
        assert_eq!(answer_of(&restored_home(&[7, 0, 3, 4])), Some(Answer::CommittedBeforeRestore));

        let failed = restored_home(&[7, 1, 2, 1]);
        let failure = ActionFailure { action: 2, reason: FailureReason::OutOfBounds };
        assert_eq!(answer_of(&failed), Some(Answer::Failed(failure)));
        let shown = Register::with_name_as_value(failed);
        let value = &Register::value_of(&shown).unwrap().value;
        assert_eq!(value.bytes().unwrap()[..], [7, 1, 2, 1]);
        assert_eq!(value.until(), Some(NOW.after(Duration::from_hours(1))));
    }
}
