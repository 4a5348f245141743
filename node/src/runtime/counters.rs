//! Counters since the start of the node. They are atomic, so reading them never waits. Their names are part of the
//! status in JSON and of the metrics, which also show their descriptions.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use starling_core::report::Refusal;
use starling_proto::data::{CONCURRENT_WRITE, RequestError, TOO_FEW_PRIMARIES};
use starling_proto::strict::REQUEST_FORGOTTEN;

macro_rules! counters {
    ($(#[doc = $doc:literal] $name:ident),* $(,)?) => {
        #[derive(Debug, Default)]
        pub struct Counters {
            $(#[doc = $doc] pub $name: Counter,)*
        }

        impl Counters {
            /// All counters by name.
            pub fn snapshot(&self) -> BTreeMap<String, u64> {
                self.described().into_iter().map(|(name, _, count)| (name.to_owned(), count)).collect()
            }

            /// The name, the description and the value of each counter.
            pub fn described(&self) -> Vec<(&'static str, &'static str, u64)> {
                vec![$((stringify!($name), $doc.trim(), self.$name.get())),*]
            }
        }
    };
}

counters! {
    /// Reads coordinated here.
    reads_coordinated,
    /// Writes coordinated here.
    writes_coordinated,
    /// Writes forwarded to a primary.
    writes_forwarded,
    /// Reads and writes that missed their quorum.
    quorums_missed,
    /// Requests rejected because of overload.
    requests_refused,
    /// Writes that this node refused to coordinate because their key had too many siblings.
    refused_siblings,
    /// Writes that this node refused to coordinate because the values of their key were too large together.
    refused_object_size,
    /// Requests of clients refused because this node does not serve, or is about to stop.
    refused_not_serving,
    /// Requests of clients refused because the disk of a node was full.
    refused_disk_full,
    /// Requests of clients refused because a node held the maximum number of hints.
    refused_hints_full,
    /// Requests of clients refused because the clock of a node was wrong.
    refused_clock,
    /// Requests of clients refused because no time was left for them.
    refused_deadline,
    /// Requests of clients refused because a node was recovering, or behind a change of the ring or a GC round.
    refused_not_ready,
    /// Requests of clients refused because a record was damaged.
    refused_damaged,
    /// Reads refused because the object does not fit a message.
    refused_message_size,
    /// Conditional writes whose condition did not hold.
    refused_condition,
    /// Writes of clients refused because too few primaries were up.
    refused_too_few_primaries,
    /// Conditional writes that were stored, but were concurrent with another write.
    concurrent_writes,
    /// Retries that were not applied, because their key may have forgotten an earlier attempt.
    retries_forgotten,
    /// Requests of clients refused as invalid, including those over a limit of their key.
    refused_invalid,
    /// Additional replicas asked because another one was slow.
    hedges,
    /// Copies stored in place of a primary.
    hints_taken,
    /// Hinted copies delivered to their primary.
    hints_delivered,
    /// Hinted copies that their primary refused: too large, or damaged there.
    hints_not_taken,
    /// Objects copied because of a ring change.
    objects_copied,
    /// Bytes copied because of a ring change.
    bytes_copied,
    /// Partitions that this node has compared completely with another primary.
    partitions_compared,
    /// Compared partitions whose hash trees differed.
    partitions_differing,
    /// Keys that differed in a comparison, including those for ring changes and rebuilds.
    differences_found,
    /// Differing objects merged here or sent to a peer.
    objects_repaired,
    /// Objects copied to rebuild a lost disk.
    objects_filled,
    /// Records read by the scrub.
    records_scrubbed,
    /// Read repairs sent to stale replicas.
    read_repairs,
    /// Pages of listings, scans, queries and complete ranges that may have missed acknowledged keys.
    incomplete_pages,
    /// Keys that ranges have read one by one, mostly because their replicas differed.
    range_keys_reread,
    /// Deleted and expired keys that ranges have read and left out.
    range_keys_skipped,
    /// Index entries that queries have checked and left out, because the value has changed or expired.
    query_candidates_rejected,
    /// Keys that queries have read because the index cannot hold their terms.
    query_unindexed_reads,
    /// Paxos rounds that this node has begun for strict keys. A round can carry many writes.
    strict_rounds,
    /// Paxos rounds that were repeated, because another proposer, a GC round or a new epoch came in between.
    strict_rounds_overtaken,
    /// How often this node has considered a call to a Paxos acceptor or proposer late. One long call can count repeatedly.
    strict_peers_late,
    /// Paxos rounds that changed nothing, and only made sure that a state is chosen.
    strict_write_backs,
    /// Transactions that this node has coordinated and committed.
    transactions_committed,
    /// Transactions coordinated here in which an action has failed.
    transactions_failed,
    /// Times that a transaction has blocked a request at this proposer. A request counts again after each 40 ms of waiting.
    transaction_conflicts,
    /// Times that a transaction coordinated here has released its keys and started again.
    transaction_restarts,
    /// Intents and commits that this node has finished in place of their coordinator.
    transaction_recoveries,
    /// Cuts that this node has opened for whole restore points.
    cuts_opened,
    /// Marks of closed cuts that this node's sweeper has removed.
    cut_marks_swept,
    /// Reads of several keys that had to block writers, because the keys kept changing.
    snapshots_contended,
    /// Items that this node has deleted because of their TTL attribute.
    table_items_expired,
    /// Items of deleted tables that this node has removed.
    table_items_purged,
    /// Tombstones deleted here by tombstone GC.
    tombstones_reaped,
    /// Jobs that tombstone GC has given to this node's writers.
    tombstone_gc_jobs,
    /// Calls of other nodes' background work that this node has answered.
    background_calls,
    /// Entries in the longest clock of any object that was read or written here.
    longest_clock,
}

impl Counters {
    /// Counts the answer to a client if it is a refusal, or an error with a counter of its own.
    pub fn note_error(&self, error: &RequestError) {
        if let Some(counter) = self.counter_of(error) {
            counter.add(1);
        }
    }

    fn counter_of(&self, error: &RequestError) -> Option<&Counter> {
        match error {
            RequestError::Invalid(_) => Some(&self.refused_invalid),
            RequestError::ConditionNotMet(_) => Some(&self.refused_condition),
            RequestError::NotServing(_) => Some(&self.refused_not_serving),
            RequestError::Refused(refusal) => self.counter_of_refusal(*refusal),
            // The overloaded node has counted this refusal itself.
            RequestError::Overloaded { .. } => None,
            // These errors are failures, not refusals.
            RequestError::ReadQuorumNotMet { .. }
            | RequestError::WriteOutcomeUnknown { .. }
            | RequestError::Incomplete(_)
            | RequestError::Internal(_) => None,
            RequestError::Other(other) => match other.kind.as_str() {
                TOO_FEW_PRIMARIES => Some(&self.refused_too_few_primaries),
                CONCURRENT_WRITE => Some(&self.concurrent_writes),
                REQUEST_FORGOTTEN => Some(&self.retries_forgotten),
                _ => None,
            },
        }
    }

    fn counter_of_refusal(&self, refusal: Refusal) -> Option<&Counter> {
        match refusal {
            Refusal::Overloaded => None,
            Refusal::DiskFull => Some(&self.refused_disk_full),
            Refusal::HintsFull => Some(&self.refused_hints_full),
            Refusal::Stopping | Refusal::StorageFailed | Refusal::NotAMember => Some(&self.refused_not_serving),
            Refusal::OtherLayout | Refusal::Filling | Refusal::Reaped | Refusal::BeingReaped => {
                Some(&self.refused_not_ready)
            }
            Refusal::DeadlinePassed => Some(&self.refused_deadline),
            Refusal::TooLarge => Some(&self.refused_message_size),
            Refusal::ClockDrift => Some(&self.refused_clock),
            Refusal::Damaged => Some(&self.refused_damaged),
        }
    }
}

#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// Raises the counter to `value`, for counters that track a maximum.
    pub fn raise_to(&self, value: u64) {
        self.0.fetch_max(value, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use starling_proto::data::Effect;

    use super::*;

    #[test]
    fn each_refusal_is_counted_once_by_its_reason() {
        let counters = Counters::default();
        let errors = [
            RequestError::Invalid("why".to_owned()),
            RequestError::NotServing("why".to_owned()),
            RequestError::Refused(Refusal::Stopping),
            RequestError::Refused(Refusal::DiskFull),
            RequestError::Refused(Refusal::Overloaded),
            RequestError::Overloaded { retry_after: Duration::ZERO },
            RequestError::Internal("why".to_owned()),
            RequestError::other(TOO_FEW_PRIMARIES, Effect::TryElsewhere, "why".to_owned()),
        ];
        errors.iter().for_each(|error| counters.note_error(error));
        let mut counted = counters.snapshot();
        counted.retain(|_, count| *count > 0);
        let expected = [
            ("refused_disk_full", 1),
            ("refused_invalid", 1),
            ("refused_not_serving", 2),
            ("refused_too_few_primaries", 1),
        ];
        assert_eq!(counted, BTreeMap::from(expected.map(|(name, count)| (name.to_owned(), count))));
    }
}
