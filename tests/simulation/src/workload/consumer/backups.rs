//! Backups in a run with transactions. Like `starling backup create`, a backup lists the buckets, scans, and then follows
//! the feed until it has caught up. The copy stays in memory.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use rand::RngExt as _;
use starling_client::watch::Page;
use starling_client::{Client, Error};
use starling_core::name::BucketType;
use starling_core::transaction::Transaction;

use super::{Consumer, ConsumerCopy};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::rng::rng_for;
use crate::kernel::time::{self, SimTime};
use crate::workload::{TRANSACTION_BEAT, bucket_name};

const INCOMPLETE: Excuse =
    Excuse("backup not checked: a page has said that it may be incomplete", Ceiling { percent: 30, times: 5 });
const FAILED: Excuse =
    Excuse("backup not checked: a page has failed, or the feed was still off", Ceiling { percent: 70, times: 3 });
const UNLISTED: Excuse =
    Excuse("buckets of a backup not checked: the listing has failed", Ceiling { percent: 55, times: 3 });

impl Consumer {
    /// Backups need a copy of their own, because their scans would repair what the feed has missed.
    pub fn for_backups(&self) -> Consumer {
        Consumer {
            bucket: self.bucket,
            scenario: Arc::clone(&self.scenario),
            network: self.network.clone(),
            witness: Arc::clone(&self.witness),
            transcript: self.transcript.clone(),
            rng: rng_for(self.scenario.seed, "backups"),
            copy: ConsumerCopy::default(),
        }
    }

    /// Each backup begins just after a beat, so that its scan meets intents.
    pub async fn run_backups(mut self) {
        let client = self.connect().await;
        loop {
            let now = time::now().since_start();
            let beat = now.div_duration_f64(TRANSACTION_BEAT) as u32 + self.rng.random_range(5..30_u32);
            let start = TRANSACTION_BEAT * beat + Duration::from_millis(self.rng.random_range(0..30));
            if SimTime::from_start(start) >= self.scenario.load_end() {
                return;
            }
            tokio::time::sleep(start.saturating_sub(now)).await;
            self.copy = ConsumerCopy::default();
            self.note("a backup begins");
            check_buckets(&client).await;
            let result = self.back_up(&client).await.map_err(|error| error.to_string());
            FAILED.count_if(result.is_err());
            self.note(&format!("the backup ends: {result:?}"));
        }
    }

    /// At a complete page that has caught up, a backup claims to have every write that was acknowledged before that page
    /// was requested. Returns whether the copy was checked.
    pub(super) fn check_as_backup(&self, asked: SimTime, may_be_incomplete: bool) -> bool {
        let copy = self.copy.lock();
        if INCOMPLETE.count_if(may_be_incomplete || copy.scan_may_be_incomplete) {
            return false;
        }
        let mut witness = self.witness.lock().unwrap_or_else(PoisonError::into_inner);
        for key in self.scenario.strict_keys() {
            let value = copy.keys.get(key.key()).and_then(|entry| entry.values().next());
            witness.check_backup(key, asked, value);
        }
        true
    }

    async fn back_up(&mut self, client: &Client) -> Result<(), Error> {
        let watch = self.watch(&client.bucket_named(bucket_name(self.bucket)));
        let mut next = watch.clone().with_scan();
        loop {
            let asked = time::now();
            let page = next.page().await?;
            let Page { is_caught_up, may_be_incomplete, .. } = page;
            next = watch.clone().after(self.apply(page));
            if is_caught_up {
                if self.check_as_backup(asked, may_be_incomplete) {
                    self.witness.lock().unwrap_or_else(PoisonError::into_inner).strict.checked_backups += 1;
                }
                return Ok(());
            }
        }
    }
}

/// # Panics
/// If the homes of named transactions are listed. The run reports the panic as a violation.
async fn check_buckets(client: &Client) {
    match client.buckets_of(BucketType::OrderedStrict).await {
        Ok(listed) => assert!(!listed.iter().any(Transaction::names_are_stored_in), "a backup lists {listed:?}"),
        Err(_) => UNLISTED.count(),
    }
}
