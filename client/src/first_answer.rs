//! Asks several nodes, and takes the first answer.

use std::time::{Duration, Instant};

use futures::stream::{FuturesUnordered, StreamExt as _};

use crate::denial::NoAnswer;
use crate::error::{Attempt, ClientError};

/// After this time without an answer, the next node is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(100);
/// The pause before asking a node again, if it throttles logins or does not know the users yet.
const NOT_YET_PAUSE: Duration = Duration::from_millis(250);

/// Asks the addresses in their order, and returns the first answer. The next address is asked after a failure, or after
/// [`HEDGE_DELAY`]. A denial does not end the search: one node may have a bad certificate, or require TLS before the others.
///
/// # Errors
/// If no node has answered by `deadline`: the first denial, or else [`ClientError::Unavailable`].
pub(crate) async fn first_answer<T, F>(
    addresses: impl IntoIterator<Item = String>,
    deadline: Instant,
    ask: impl Fn(String) -> F,
) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, NoAnswer>>,
{
    let mut denial = None;
    let (mut addresses, mut pending, mut tried) = (addresses.into_iter(), FuturesUnordered::new(), Vec::new());
    loop {
        let next = addresses.next();
        let is_last = next.is_none();
        pending.extend(next.map(|address| async {
            let answer = tokio::time::timeout_at(deadline.into(), once_ready(deadline, || ask(address.clone()))).await;
            (answer.unwrap_or_else(|_elapsed| Err(NoAnswer::Failed("did not answer in time".to_owned()))), address)
        }));
        let hedge = (Instant::now() + HEDGE_DELAY).min(deadline);
        tokio::select! {
            Some((answer, address)) = pending.next() => match answer {
                Ok(answer) => return Ok(answer),
                Err(NoAnswer::Failed(reason) | NoAnswer::NotYet(reason)) => tried.push(Attempt { address, reason }),
                Err(NoAnswer::Denied(error)) => denial = denial.or(Some(error)),
            },
            () = tokio::time::sleep_until(hedge.into()), if !is_last => {}
            else => return Err(denial.unwrap_or(ClientError::Unavailable { tried })),
        }
    }
}

/// Asks again for as long as the node says "not yet", and there is time for another answer before `deadline`.
pub(crate) async fn once_ready<T, F>(deadline: Instant, ask: impl Fn() -> F) -> Result<T, NoAnswer>
where
    F: Future<Output = Result<T, NoAnswer>>,
{
    loop {
        match ask().await {
            Err(NoAnswer::NotYet(_)) if Instant::now() + 2 * NOT_YET_PAUSE < deadline => {}
            answer => return answer,
        }
        tokio::time::sleep(NOT_YET_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn ask(address: String) -> Result<String, NoAnswer> {
        match address.as_str() {
            "silent" => std::future::pending().await,
            "down" => Err(NoAnswer::Failed("is down".to_owned())),
            "denies" => Err(NoAnswer::Denied(ClientError::Invalid("permission denied: no".to_owned()))),
            _ => Ok(address),
        }
    }

    async fn first(addresses: &[&str], within: Duration) -> Result<String, ClientError> {
        let addresses: Vec<String> = addresses.iter().map(|address| (*address).to_owned()).collect();
        first_answer(addresses, Instant::now() + within, ask).await
    }

    #[tokio::test]
    async fn silent_and_failed_nodes_do_not_prevent_an_answer() {
        assert_eq!(first(&["silent", "down", "a"], Duration::from_secs(5)).await.unwrap(), "a");
    }

    #[tokio::test]
    async fn a_denial_is_the_error_unless_another_node_answers() {
        let within = Duration::from_secs(5);
        assert!(first(&["down", "denies", "down"], within).await.unwrap_err().is_denied());
        assert_eq!(first(&["denies", "a"], within).await.unwrap(), "a");
    }

    #[tokio::test]
    async fn without_an_answer_it_ends_at_the_deadline() {
        let began = Instant::now();
        let error = first(&["silent", "down", "silent"], Duration::from_millis(150)).await.unwrap_err();
        assert!(matches!(error, ClientError::Unavailable { tried } if tried.len() == 3));
        assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    }
}
