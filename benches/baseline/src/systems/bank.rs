//! What a system needs for the scenarios with transfers.

use std::ops::Range;
use std::time::{Duration, Instant};

use starling_load::StoreError;

use crate::systems::{Name, Outcome, failed};

/// No run is long enough to empty an account, so every transfer should succeed.
pub const OPENING_BALANCE: i32 = 1_000_000;
/// The most accounts in one read. They fit into a transaction of etcd, and into the first batch of MongoDB's `find`.
pub const PAGE_ACCOUNTS: usize = 100;

const FIRST_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// A transfer of a peer fails if it still has conflicts after this time.
const RETRY_LIMIT: Duration = Duration::from_secs(120);

pub trait Bank {
    const SYSTEM: Name;
    type Teller: Teller;

    /// The processes whose CPU time counts.
    fn servers(&self) -> Vec<u32>;

    /// Gives the accounts from 0 up to this number the [`OPENING_BALANCE`].
    async fn open_accounts(&self, accounts: u64) -> anyhow::Result<()>;

    async fn teller(&self) -> anyhow::Result<Self::Teller>;
}

/// A client of a [`Bank`].
pub trait Teller: Send + 'static {
    /// Moves 1 atomically, unless `from` is empty. Retries conflicts, and returns when a majority has synced the commit.
    fn transfer(&mut self, from: u64, to: u64) -> impl Future<Output = Outcome> + Send;

    /// Reads at most [`PAGE_ACCOUNTS`] balances, in order.
    async fn balances(&mut self, accounts: Range<u64>) -> Result<Vec<i64>, StoreError<()>>;
}

/// The pauses between the attempts of a peer's transfer. Without them, conflicts would take most of the CPU time.
pub struct Backoff {
    began: Instant,
    ceiling: Duration,
}

impl Backoff {
    pub fn start() -> Backoff {
        Backoff { began: Instant::now(), ceiling: FIRST_BACKOFF }
    }

    pub async fn pause(&mut self) -> Outcome {
        if self.began.elapsed() >= RETRY_LIMIT {
            return Err(failed(format!("a transfer still has conflicts after {RETRY_LIMIT:?}")));
        }
        tokio::time::sleep(self.ceiling.mul_f64(rand::random())).await;
        self.ceiling = self.ceiling.mul_f64(1.5).min(MAX_BACKOFF);
        Ok(())
    }
}

/// Starling and etcd store a balance as decimal text.
pub fn parse_balance(value: &[u8]) -> Option<i64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

pub fn no_balance() -> StoreError<()> {
    failed("an account is missing, empty or malformed")
}
