//! Preloads new keys before a run that writes.
//!
//! Reusing the keys of an earlier run would need a read of every key, to get its context.

use std::future::IntoFuture;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use indicatif::ProgressBar;
use starling_admin::units::count;
use starling_client::{ClientError, Context, KeyedRequest, Many};
use starling_core::ids::RequestId;
use starling_core::name::BucketName;

use crate::commands::bench::REDRAW_EVERY;
use crate::commands::bench::keys::{KeySet, name};
use crate::commands::bench::requests::Requests;
use crate::output::{Failure, Intent};

/// The number of puts in flight. A node commits concurrent puts with one sync.
const AT_ONCE: usize = 256;
/// Attempts for each key. If all fail, the key is left out. In each attempt, the client retries until `--timeout`.
const ATTEMPTS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(250);
/// The preload ends after this many failures in a row.
const MAX_FAILURES_IN_A_ROW: u32 = 100;

pub struct Preloaded {
    pub keys: KeySet,
    /// For each client, the contexts of the keys that it writes: client `i` of `n` has the keys `i`, `i + n` and so on.
    pub contexts: Vec<Vec<Option<Context>>>,
    /// Why the last key was left out.
    pub last_failure: Option<Failure>,
}

/// # Errors
/// Returns the last failure if too many puts fail in a row, or if there are fewer keys than clients in the end.
pub async fn preload(
    requests: &Arc<Requests>,
    keys: u64,
    clients: usize,
    line: &ProgressBar,
) -> Result<Preloaded, Failure> {
    let prefix = format!("{:06x}", rand::random_range(0..1u32 << 24));
    let mut preload = Preload::new(KeySet::new(prefix.clone(), 0), clients);
    let requests = Arc::clone(requests);
    let first_put = move |number| FirstPut { requests: Arc::clone(&requests), key: name(&prefix, number) };
    let puts = Many::of(stream::iter(0..keys).map(first_put)).at_once(AT_ONCE);
    let mut outcomes = pin!(puts.outcomes());
    let mut redraw = tokio::time::interval(REDRAW_EVERY);
    loop {
        tokio::select! {
            outcome = outcomes.next() => match outcome {
                Some(outcome) => preload.add(outcome)?,
                None => return preload.finish(),
            },
            _ = redraw.tick() => line.set_message(progress_text(preload.tried(), keys)),
        }
    }
}

fn progress_text(done: u64, keys: u64) -> String {
    format!("{} of {} keys are ready ({}%)", count(done), count(keys), done * 100 / keys.max(1))
}

struct Preload {
    preloaded: Preloaded,
    failures_in_a_row: u32,
}

impl Preload {
    fn new(keys: KeySet, clients: usize) -> Preload {
        let preloaded = Preloaded { keys, contexts: vec![Vec::new(); clients], last_failure: None };
        Preload { preloaded, failures_in_a_row: 0 }
    }

    fn tried(&self) -> u64 {
        self.preloaded.keys.count() + self.preloaded.keys.left_out() as u64
    }

    /// Adds the outcome for the next key. Outcomes must be added in the order of the keys.
    fn add(&mut self, outcome: Result<Option<Context>, Failure>) -> Result<(), Failure> {
        let Preloaded { keys, contexts, last_failure } = &mut self.preloaded;
        match outcome {
            Ok(context) => {
                let client = keys.count() as usize % contexts.len();
                contexts[client].push(context);
                keys.add();
                self.failures_in_a_row = 0;
            }
            Err(failure) => {
                keys.skip();
                self.failures_in_a_row += 1;
                if self.failures_in_a_row == MAX_FAILURES_IN_A_ROW {
                    return Err(cannot_preload(failure));
                }
                *last_failure = Some(failure);
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<Preloaded, Failure> {
        let is_too_few = self.preloaded.keys.count() < self.preloaded.contexts.len() as u64;
        match self.preloaded.last_failure {
            Some(failure) if is_too_few => Err(cannot_preload(failure)),
            Some(_) | None => Ok(self.preloaded),
        }
    }
}

fn cannot_preload(failure: Failure) -> Failure {
    Failure { message: format!("the keys cannot be written: {}", failure.message), ..failure }
}

struct FirstPut {
    requests: Arc<Requests>,
    key: Bytes,
}

impl FirstPut {
    async fn send(self) -> Result<Option<Context>, Failure> {
        // All attempts have the same request id, so a retry makes no sibling.
        let (value, id) = (self.requests.value(), RequestId(rand::random()));
        let mut attempt = 1;
        loop {
            match self.requests.put(self.key.clone(), value.clone()).request_without_receipt(id).await {
                Ok(stored) => return Ok(stored.context()),
                Err(error) if attempt == ATTEMPTS || matches!(error, ClientError::Invalid(_)) => {
                    return Err(self.requests.failure(error, Intent::Write(None)));
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
            attempt += 1;
        }
    }
}

impl KeyedRequest for FirstPut {
    fn place(&self) -> (BucketName, Bytes) {
        (self.requests.bucket().clone(), self.requests.key_of(self.key.clone()))
    }
}

impl IntoFuture for FirstPut {
    /// The context for the next put, if there is one.
    type Output = Result<Option<Context>, Failure>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Kind;

    fn of_clients(clients: usize) -> Preload {
        Preload::new(KeySet::new("4f9c02".to_owned(), 0), clients)
    }

    fn stored(context: u8) -> Result<Option<Context>, Failure> {
        Ok(Some(Context::from_bytes(vec![context])))
    }

    fn failed() -> Result<Option<Context>, Failure> {
        Err(Failure::new(Kind::Unreachable, "nobody"))
    }

    #[test]
    fn a_key_that_fails_is_left_out_and_the_others_go_to_their_clients() {
        let mut preload = of_clients(2);
        for outcome in [stored(0), failed(), stored(1), stored(2)] {
            preload.add(outcome).unwrap();
        }
        assert_eq!(preload.tried(), 4);
        let Preloaded { keys, contexts, .. } = preload.finish().unwrap();
        assert_eq!((keys.count(), keys.left_out()), (3, 1));
        let contexts: Vec<Vec<u8>> =
            contexts.iter().map(|of_client| of_client.iter().flatten().map(|it| it.as_bytes()[0]).collect()).collect();
        assert_eq!(contexts, [vec![0, 2], vec![1]]);
    }

    #[test]
    fn the_preload_ends_when_nothing_works() {
        let mut unreachable = of_clients(1);
        unreachable.add(stored(0)).unwrap();
        let failures = (0..).find(|_| unreachable.add(failed()).is_err());
        assert_eq!(failures, Some(MAX_FAILURES_IN_A_ROW - 1));
        let mut too_few = of_clients(2);
        too_few.add(stored(0)).unwrap();
        too_few.add(failed()).unwrap();
        let failure = too_few.finish().err().unwrap();
        assert_eq!((failure.kind, failure.message.as_str()), (Kind::Unreachable, "the keys cannot be written: nobody"));
    }

    #[test]
    fn the_progress_is_shown() {
        assert_eq!(progress_text(2_500, 10_000), "2,500 of 10,000 keys are ready (25%)");
    }
}
