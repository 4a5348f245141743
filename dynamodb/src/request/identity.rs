//! Gives all attempts of a call the same request id, so that its write is applied at most once (R53).

use std::time::Duration;

use starling_core::codec;
use starling_core::ids::RequestId;
use starling_core::strict::{Attempt, Write};
use starling_core::transaction::Transaction;
use xxhash_rust::xxh3::xxh3_128;

/// The time for which a committed transaction's `ClientRequestToken` is remembered.
const TOKEN_LIFETIME: Duration = Duration::from_secs(600);

/// Identifies all attempts of one call of an SDK.
#[derive(Clone, Copy)]
pub struct Invocation<'a> {
    pub id: &'a str,
    /// [`Attempt::First`], [`Attempt::UndatedRetry`], or [`Attempt::Unnumbered`] if the SDK does not say.
    pub attempt: Attempt,
}

impl<'a> Invocation<'a> {
    pub fn numbered(id: &'a str, is_retry: bool) -> Invocation<'a> {
        Invocation { id, attempt: if is_retry { Attempt::UndatedRetry } else { Attempt::First } }
    }
}

/// The user and the invocation id that identify a call.
#[derive(Clone, Copy)]
pub struct CallIdentity<'a> {
    pub user: Option<&'a str>,
    pub invocation: Option<Invocation<'a>>,
}

impl CallIdentity<'_> {
    /// Gives a new write the call's id and attempt, if the call has an invocation id. Also dates the write back to the
    /// call's arrival, `waited` ago, because a retry may have overtaken it since.
    pub fn apply_to_write(self, write: Write, waited: Duration) -> Write {
        let Some(invocation) = self.invocation else { return write };
        Write {
            request: RequestId::undated(self.hash(invocation.id, write.change.digest())),
            date: write.date.before(waited),
            attempt: invocation.attempt,
            ..write
        }
    }

    /// The kind of attempt to report to the transaction's home. A call that may be a retry counts as a retry. This
    /// costs nothing, because each call normally has a home of its own.
    pub fn attempt_of_transaction(self) -> Attempt {
        let may_be_retry = self.invocation.is_some_and(|invocation| invocation.attempt != Attempt::First);
        if may_be_retry { Attempt::UndatedRetry } else { Attempt::First }
    }

    /// Names the transaction after its token, or else after the invocation id, or else after `random`. The name gives
    /// the verdict a key of its own. So no retry depends on the receipts of a hot item, and no verdict is purged with a
    /// table. Also returns the request id, if the call has an invocation id.
    pub fn apply_to_transaction(
        self,
        transaction: Transaction,
        token: Option<&str>,
        random: u128,
    ) -> (Transaction, Option<RequestId>) {
        let of_invocation = self.invocation.map(|invocation| self.hash(invocation.id, transaction.digest()));
        let name = token.map(|token| self.hash(token, 0)).or(of_invocation).unwrap_or(random);
        let mut transaction =
            transaction.named(&format!("$token {name:x}"), TOKEN_LIFETIME).expect("the name is short");
        // Without an invocation id, only the name can keep a late attempt from committing after a cancellation.
        if of_invocation.is_some() {
            transaction = transaction.with_reusable_name();
        }
        (transaction, of_invocation.map(RequestId::undated))
    }

    /// Binds an id to its user, and to the request with this digest. SDKs do not sign the invocation id.
    fn hash(self, id: &str, digest: u64) -> u128 {
        xxh3_128(&codec::encode(&(self.user, id, digest)))
    }
}
