//! Starts the consumers of the change feed, and compares their copies with the converged cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use starling_core::name::ObjectKey;

use super::{Simulation, lock};
use crate::availability::is_disturbed;
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::host::Process;
use crate::kernel::network::NetworkHandle;
use crate::kernel::time;
use crate::names;
use crate::witness::Invariant;
use crate::workload::{self, Consumer, CopyState, Expiry};

/// Short logs keep a change for at least this long.
const SHORT_RETENTION: Duration = Duration::from_secs(4);

const SLOW_CONSUMER: Excuse = Excuse(
    "expired cursor: the consumer was further behind than the short logs last",
    Ceiling { percent: 40, times: 4 },
);
const UNREAD_LOG: Excuse =
    Excuse("expired cursor: a recent fault may have kept it from a short log", Ceiling { percent: 5, times: 3 });
const FEED_UNDONE: Excuse =
    Excuse("expired cursor: a rollback has turned its feed off", Ceiling { percent: 5, times: 3 });
const OLDER_EVENT: Excuse =
    Excuse("older event: an old copy has forgotten a write of its key", Ceiling { percent: 5, times: 5 });
const OLD_COPY: Excuse = Excuse(
    "consumer differs: an old copy that peers may have missed has an earlier state of the key",
    Ceiling { percent: 10, times: 50 },
);
const LOST_STATE: Excuse =
    Excuse("consumer differs: the strict key is no longer checked", Ceiling { percent: 15, times: 50 });

impl Simulation {
    /// Starts one consumer for each bucket in a client's process. A run with strict keys follows only those.
    pub(super) fn start_consumers(&mut self, process: &Process, network: &NetworkHandle) {
        let is_strict_run = self.scenario.strict.is_some() && !self.scenario.is_large();
        let keys = if is_strict_run { self.scenario.strict_keys() } else { self.scenario.keys_without_paxos() };
        for bucket in keys.iter().map(workload::bucket).collect::<BTreeSet<_>>() {
            let consumer = Consumer::new(
                bucket,
                Arc::clone(&self.scenario),
                network.clone(),
                Arc::clone(&self.witness),
                self.transcript.clone(),
            );
            self.consumers.insert(bucket, consumer.copy.clone());
            if workload::has_transactions() {
                process.spawn(consumer.for_backups().run_backups());
            }
            process.spawn(consumer.run());
        }
    }

    /// Lets the consumers catch up, and checks their copies.
    pub(super) fn check_consumers(&mut self) -> Option<String> {
        if self.consumers.is_empty() {
            return None;
        }
        self.consumers.values().for_each(|copy| copy.lock().must_finish = true);
        if let Some(failure) = self.wait_until_none(Simulation::unfinished_consumer) {
            return Some(failure);
        }
        for (bucket, copy) in &self.consumers {
            let mistakes = self.mistakes_of(bucket, &copy.lock());
            let mut witness = lock(&self.witness);
            witness.count_check(Invariant::FeedComplete);
            for mistake in mistakes {
                witness.report_violation(Invariant::FeedComplete, format!("the consumer of {bucket}: {mistake}"));
            }
        }
        None
    }

    /// Runs after a rollback of the cluster. Later writes often repair a copy, and would hide a missing reset (R35).
    pub(super) fn demand_resets(&self) {
        for key in &self.scenario.keys {
            let Some(mut copy) = self.consumers.get(workload::bucket(key)).map(|copy| copy.lock()) else { continue };
            let is_undone = copy.clock(key).is_some_and(|clock| lock(&self.witness).is_undone(key, clock));
            copy.awaits_reset |= is_undone;
        }
    }

    fn unfinished_consumer(&self) -> Option<String> {
        let (bucket, _) = self.consumers.iter().find(|(_, copy)| !copy.lock().has_finished)?;
        Some(format!("the consumer of {bucket} does not catch up"))
    }

    fn mistakes_of(&self, bucket: &str, copy: &CopyState) -> Vec<String> {
        let keys = self.scenario.keys.iter().filter(|key| workload::bucket(key) == bucket);
        let of_keys = keys.flat_map(|key| [self.difference(key, copy), self.regression(key, copy)]).flatten();
        let expiries = copy.expiries.iter().filter(|expiry| !self.may_expire(expiry));
        let no_reset = self.reason_for_reset(bucket, copy).map(|reason| format!("{reason}, and no reset has followed"));
        of_keys.chain(no_reset).chain(expiries.map(|Expiry { at, error, .. }| format!("at {at} s, {error}"))).collect()
    }

    fn reason_for_reset(&self, bucket: &str, copy: &CopyState) -> Option<&'static str> {
        if copy.awaits_reset {
            return Some("a rollback has undone its events");
        }
        let has_new_mode = lock(&self.witness).has_changed_mode(&workload::bucket_name(bucket), copy.last_reset?);
        has_new_mode.then_some("its bucket has got another sibling mode")
    }

    fn may_expire(&self, expiry: &Expiry) -> bool {
        let during = expiry.current_at..=expiry.at;
        let had_rollback = lock(&self.witness).rollbacks.iter().any(|undone| during.contains(&undone.end))
            || self.disk_losses.values().flatten().any(|loss| !loss.is_new && loss.at <= expiry.at);
        if FEED_UNDONE.count_if(had_rollback && expiry.error.contains("feed has not been on")) {
            return true;
        }
        let had_fault = is_disturbed(&self.scenario, 0, &(expiry.current_at.0..=expiry.at.0));
        self.scenario.has_short_logs()
            && (SLOW_CONSUMER.count_if(expiry.current_at + SHORT_RETENTION <= expiry.at)
                || UNREAD_LOG.count_if(had_fault))
    }

    fn regression(&self, key: &ObjectKey, copy: &CopyState) -> Option<String> {
        let witness = lock(&self.witness);
        let mut times = copy.regressions.iter().filter(|(of, _)| of == key.key()).map(|(_, at)| *at);
        let at = times.find(|at| !OLDER_EVENT.count_if(witness.was_rolled_back(key, *at)))?;
        Some(format!("at {at} s, an event of {} is older than the previous one", names::key(key)))
    }

    fn difference(&self, key: &ObjectKey, copy: &CopyState) -> Option<String> {
        let witness = lock(&self.witness);
        let (stored, copied) =
            (witness.live_values(key, &BTreeSet::new(), time::wall()), copy.values(key, time::wall()));
        let is_excused = || {
            OLD_COPY.count_if(witness.may_return(key) && witness.was_rolled_back(key, self.now))
                || LOST_STATE.count_if(witness.strict.excused.contains_key(key))
        };
        (stored != copied && !is_excused())
            .then(|| format!("{} is {copied:?} in its copy, and {stored:?} in the cluster", names::key(key)))
    }
}
