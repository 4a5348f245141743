//! Ranges and index queries. A value is a number, and its tens are its term.

use starling_checker::RangeAssertion::{self, FalseResult, MissingResult, OutOfOrder};
use starling_checker::{
    Acknowledgement, Change, ContextId, DiskFate, Found, LostDisk, Operation, OperationKind, RangeHistory, RangeRead,
    Read, ReadOutcome, RequestedQuorum, Row, Session, ValueId, Write, WriteOutcome,
};
use starling_core::clock::Clock;
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::request::RING_SIZE;

const MAJORITY: RequestedQuorum = RequestedQuorum { replicas: 2, primaries: 2, copies: 3 };
const CONVERGED_AT: u64 = 1_000;
const NONE: [RangeAssertion; 0] = [];

#[test]
fn swapped_and_repeated_results_are_out_of_order() {
    let mut bucket = Bucket::new(BucketType::Ordered);
    bucket.write("a", &[], Some(20));
    bucket.write("b", &[], Some(10));
    let reverse = |read: RangeRead| RangeRead { is_reverse: true, ..read };
    assert_eq!(bucket.check(range(&[("a", 20), ("b", 10)])), NONE);
    assert_eq!(bucket.check(query(&[(1, "b", 10), (2, "a", 20)])), NONE);
    assert_eq!(bucket.check(reverse(range(&[("b", 10), ("a", 20)]))), NONE);
    assert_eq!(bucket.check(reverse(range(&[("a", 20), ("b", 10)]))), [OutOfOrder]);
    assert_eq!(bucket.check(range(&[("a", 20), ("a", 20), ("b", 10)])), [OutOfOrder]);
    assert_eq!(bucket.check(query(&[(2, "a", 20), (1, "b", 10)])), [OutOfOrder]);
}

#[test]
fn a_result_needs_a_stored_value_that_matches_the_bounds_and_the_term() {
    let mut bucket = Bucket::new(BucketType::Ordered);
    for (key, value) in [("a", 10), ("b", 50), ("z", 11)] {
        bucket.write(key, &[], Some(value)).outcome = WriteOutcome::Unknown;
    }
    bucket.write("a", &[], Some(12)).outcome = WriteOutcome::Failed;
    assert_eq!(bucket.check(query(&[])), NONE);
    assert_eq!(bucket.check(query(&[(1, "a", 10)])), NONE);
    for row in [(2, "a", 10), (1, "b", 10), (5, "b", 50), (1, "z", 11), (1, "a", 12), (1, "a", 13)] {
        assert_eq!(bucket.check(query(&[row])), [FalseResult], "{row:?}");
    }
    assert_eq!(bucket.check(RangeRead { invoked: 0, ended: 1, ..range(&[("a", 10)]) }), [FalseResult]);
}

#[test]
fn a_read_must_see_an_earlier_change_but_may_miss_a_concurrent_change() {
    let mut bucket = Bucket::new(BucketType::Ordered);
    bucket.write("a", &[], Some(10));
    bucket.write("a", &[10], Some(20));
    assert_eq!(bucket.check(query(&[(1, "a", 10)])), [FalseResult, MissingResult]);
    let concurrent = |read: RangeRead| RangeRead { invoked: 20, ..read };
    assert_eq!(bucket.check(concurrent(query(&[]))), NONE);
    assert_eq!(bucket.check(concurrent(query(&[(1, "a", 10), (2, "a", 20)]))), NONE);
    assert_eq!(bucket.check(concurrent(range(&[]))), [MissingResult]);
}

#[test]
fn an_unknown_write_excuses_a_missing_key_only_if_it_would_end_the_match() {
    let mut bucket = Bucket::new(BucketType::Ordered);
    bucket.write("a", &[], Some(10));
    bucket.write("a", &[10], None).outcome = WriteOutcome::Failed;
    bucket.write("a", &[10], Some(11)).outcome = WriteOutcome::Unknown;
    assert_eq!(bucket.check(query(&[(1, "a", 10)])), NONE);
    assert_eq!(bucket.check(query(&[(1, "a", 11)])), NONE);
    assert_eq!(bucket.check(query(&[])), [MissingResult]);
    bucket.write("a", &[11], None).outcome = WriteOutcome::Unknown;
    assert_eq!(bucket.check(query(&[])), NONE);
    assert_eq!(bucket.check(range(&[])), NONE);
}

#[test]
fn a_finished_read_has_all_siblings() {
    let mut bucket = Bucket::new(BucketType::Ordered);
    bucket.write("a", &[], Some(10));
    bucket.write("a", &[], Some(20));
    assert_eq!(bucket.check(range(&[("a", 10)])), [MissingResult]);
    assert_eq!(bucket.check(RangeRead { is_finished: false, ..range(&[]) }), NONE);
}

#[test]
fn a_sloppy_write_is_required_only_after_convergence() {
    let mut bucket = Bucket::new(BucketType::Ordered);
    bucket.write("a", &[], Some(10)).quorum.primaries = 0;
    assert_eq!(bucket.check(range(&[])), NONE);
    let last = RangeRead { invoked: CONVERGED_AT + 1, ended: CONVERGED_AT + 2, ..range(&[]) };
    assert_eq!(bucket.check(last), [MissingResult]);
}

#[test]
fn a_retried_put_may_return_only_after_its_key_may_have_forgotten_the_request_id() {
    for (bucket_type, attempts, others, broken) in [
        (BucketType::Ordered, 2, RING_SIZE, Vec::new()),
        (BucketType::Ordered, 2, RING_SIZE - 1, vec![FalseResult]),
        (BucketType::Ordered, u32::MAX, RING_SIZE - 1, vec![FalseResult]),
        (BucketType::Ordered, 1, RING_SIZE, vec![FalseResult]),
        (BucketType::OrderedStrict, 2, RING_SIZE, vec![FalseResult]),
    ] {
        let mut bucket = Bucket::new(bucket_type);
        bucket.write("a", &[], Some(10)).attempts = attempts;
        bucket.write("a", &[10], None);
        for _ in 1..others {
            bucket.write("a", &[], None);
        }
        for read in [range(&[("a", 10)]), query(&[(1, "a", 10)])] {
            assert_eq!(bucket.check(read), broken, "{attempts} attempts and {others} other writes");
        }
    }
}

#[test]
fn only_attempts_that_may_have_written_a_key_make_it_forget_a_request_id() {
    let mut bucket = Bucket::new(BucketType::Ordered);
    bucket.write("a", &[], Some(10)).attempts = 2;
    bucket.write("a", &[10], None);
    for (key, outcome, broken) in [
        ("b", WriteOutcome::Unknown, vec![FalseResult]),
        ("a", WriteOutcome::Failed, vec![FalseResult]),
        ("a", WriteOutcome::Unknown, Vec::new()),
    ] {
        let write = bucket.write(key, &[], None);
        (write.attempts, write.outcome) = (u32::MAX, outcome);
        assert_eq!(bucket.check(range(&[("a", 10)])), broken);
    }
}

#[test]
fn tombstone_gc_excuses_only_a_retried_put_of_a_key_that_may_have_been_deleted() {
    for (attempts, broken) in [(1, vec![FalseResult]), (2, Vec::new())] {
        let mut bucket = Bucket::new(BucketType::Ordered);
        bucket.history.has_tombstone_gc = true;
        bucket.write("a", &[], Some(10)).attempts = attempts;
        bucket.write("a", &[10], Some(50));
        assert_eq!(bucket.check(query(&[(1, "a", 10)])), [FalseResult]);
        bucket.write("a", &[50], None).outcome = WriteOutcome::Unknown;
        assert_eq!(bucket.check(query(&[(1, "a", 10)])), broken);
    }
}

#[test]
fn retries_and_two_lost_disks_excuse_only_plain_keys() {
    let strict = vec![FalseResult, MissingResult];
    for (bucket_type, broken) in [(BucketType::Ordered, Vec::new()), (BucketType::OrderedStrict, strict)] {
        let mut bucket = Bucket::new(bucket_type);
        bucket.history.has_tombstone_gc = true;
        bucket.write("a", &[], Some(10)).attempts = 2;
        bucket.write("a", &[10], None);
        assert_eq!(bucket.check(range(&[("a", 10)])).is_empty(), broken.is_empty());
        bucket.write("b", &[], Some(20));
        let lost = |node| LostDisk { node: NodeId(node), at: 400, fate: DiskFate::Rebuilt };
        bucket.history.end.lost_disks.push(lost(1));
        assert_eq!(bucket.check(range(&[])), [MissingResult]);
        bucket.history.end.lost_disks.push(lost(2));
        assert_eq!(bucket.check(range(&[("a", 10)])), broken);
    }
}

#[test]
fn an_excuse_is_counted_only_for_a_result_that_needs_it() {
    let mut bucket = Bucket::new(BucketType::Ordered);
    bucket.history.has_tombstone_gc = true;
    bucket.write("a", &[], Some(10)).attempts = 2;
    bucket.write("a", &[10], None);
    bucket.write("b", &[], Some(20));
    let excused = |bucket: &Bucket| bucket.history.check().map(|verdict| verdict.excused);
    assert_eq!(bucket.check(range(&[("a", 10)])), [MissingResult]);
    assert_eq!(excused(&bucket), [0, 1, 0]);

    let lost = |node| LostDisk { node: NodeId(node), at: 400, fate: DiskFate::Rebuilt };
    bucket.history.end.lost_disks.extend([lost(1), lost(2)]);
    for (read, counts) in [(range(&[]), [0, 0, 1]), (query(&[]), [0, 0, 1]), (range(&[("b", 20)]), [0, 0, 0])] {
        assert_eq!(bucket.check(read), NONE);
        assert_eq!(excused(&bucket), counts);
    }
}

struct Bucket {
    name: BucketName,
    history: RangeHistory,
}

impl Bucket {
    fn new(bucket_type: BucketType) -> Bucket {
        let terms = (0..100_u32).map(|value| (ValueId(value.into()), value / 10)).collect();
        let mut history = RangeHistory { terms, ..RangeHistory::default() };
        history.end.at = CONVERGED_AT;
        Bucket { name: "scores".parse::<BucketName>().expect("a valid name").with_type(bucket_type), history }
    }

    /// Records a get that shows `seen`, and an acknowledged write with its context. Operations begin at 0, 10, 20 and so on.
    fn write(&mut self, key: &'static str, seen: &[u64], value: Option<u64>) -> &mut Write {
        let operations = &mut self.history.operations;
        let context = Some(ContextId(operations.len() as u64));
        let values = seen.iter().copied().map(ValueId).collect();
        let found = Found { values, context, clock: Clock::default(), deleted: false };
        let get = Read { quorum: MAJORITY, waits_for_repair: false, outcome: ReadOutcome::Found(found) };
        let change = value.map_or(Change::Delete { context }, |value| Change::Put { value: ValueId(value), context });
        let outcome = WriteOutcome::Acknowledged(Acknowledgement::default());
        let write = Write {
            change,
            quorum: MAJORITY,
            attempts: 1,
            settled_by: None,
            strict_read: None,
            is_conditional: false,
            applies_once: false,
            outcome,
        };
        for kind in [OperationKind::Read(get), OperationKind::Write(write)] {
            let (key, invoked) =
                (ObjectKey::new(self.name.clone(), key).expect("a short key"), 10 * operations.len() as u64);
            operations.push(Operation { session: Session(1), key, invoked, ended: invoked + 5, kind });
        }
        let OperationKind::Write(write) = &mut operations.last_mut().expect("a write").kind else { unreachable!() };
        write
    }

    /// The assertions that this read violates.
    fn check(&mut self, read: RangeRead) -> Vec<RangeAssertion> {
        self.history.reads = vec![read];
        self.history.check().iter().filter(|verdict| verdict.violated > 0).map(|verdict| verdict.assertion).collect()
    }
}

/// A range after all writes, and before the replicas have converged.
fn range(rows: &[(&str, u64)]) -> RangeRead {
    let rows = rows.iter().map(|&(key, value)| row(None, key, value)).collect();
    let keys = "a".to_owned().."z".to_owned();
    RangeRead { keys, invoked: 500, ended: 600, rows, is_finished: true, ..RangeRead::default() }
}

fn query(rows: &[(u32, &str, u64)]) -> RangeRead {
    let rows = rows.iter().map(|&(term, key, value)| row(Some(term), key, value)).collect();
    RangeRead { terms: Some(1..5), rows, ..range(&[]) }
}

fn row(term: Option<u32>, key: &str, value: u64) -> Row {
    Row { term, key: key.to_owned(), values: vec![ValueId(value)] }
}
