//! Estimates whether a client has used up its retry budget. Its error often shows only why the first attempt has failed.

use std::time::Duration;

use super::{FAILOVER, Failure, Request};
use crate::excuse::{Ceiling, Excuse};

pub(super) const NO_RETRY: Excuse = Excuse(
    "failed request: needed a retry, and many failures have spent its client's budget",
    Ceiling { percent: 10, times: 20 },
);
/// The budget begins with 20 retries, and a failed request takes several.
const FAILURES: usize = 5;
const WITHIN: Duration = Duration::from_secs(15);

/// `all` are the requests of the same kind of client. Only a request that has given up early is excused.
pub fn excuse_by_budget(request: &Request, all: &[Request]) -> Option<Excuse> {
    if request.failure == Some(Failure::RetriesSpent) {
        return Some(NO_RETRY);
    }
    let (began, ended) = (*request.during.start(), *request.during.end());
    let has_given_up =
        request.failure.is_some() && request.direct.is_none() && Duration::from_nanos(ended - began) < FAILOVER;
    let is_recent =
        |other: &&Request| began.checked_sub(*other.during.end()).is_some_and(|age| Duration::from_nanos(age) < WITHIN);
    let failures = all.iter().filter(|other| other.session == request.session && other.failure.is_some());
    (has_given_up && failures.filter(is_recent).count() >= FAILURES).then_some(NO_RETRY)
}
