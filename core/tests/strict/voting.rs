//! The rules for reads and closed partitions that the model leaves out.

use starling_core::dot_generator::{DotGenerator, TrustedCounters};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::rebuild::Rebuild;
use starling_core::replica::{BatchContext, DiskRoom, Ownership, Record};
use starling_core::ring::LogDecree;
use starling_core::strict::{Ballot, Held, Losses, Survey, Vote};
use starling_core::tombstone_gc::GcFences;

use super::Key;
use crate::support::replica::{apply, batch};
use crate::support::rings::{ring_of, successor};
use crate::support::strict_model::scenarios::add;

#[test]
fn a_read_that_meets_a_half_done_write_needs_a_round() {
    let primaries = ring_of(1..=3).primaries(&ObjectKey::new("b".parse().unwrap(), "k").unwrap());
    for (prepared, is_answered) in [(Ballot(0), true), (Ballot(1), false)] {
        let mut survey = Survey::of_read(&primaries);
        survey.note(NodeId(1), Ok(Held::of(Record::default(), Ballot(0), Ballot(0))));
        survey.note(NodeId(2), Ok(Held::of(Record::default(), prepared, Ballot(0))));
        assert_eq!(survey.chosen(&Object::default()).is_some(), is_answered);
    }
}

#[test]
fn removing_a_majority_of_the_primaries_closes_their_partitions() {
    let closed = |dead: &[u64], members: &[u64], node| {
        let ring = ring_of(1..=3);
        let (layout, dead) = (successor(&ring, members.iter().copied()), dead.iter().copied().map(NodeId).collect());
        let mut losses = Losses::default();
        losses.review(
            &ring.after(&ring.entry(LogDecree::Begin { layout, dead })).unwrap(),
            NodeId(node),
            &Rebuild::default(),
        );
        losses.closed().len()
    };
    assert_eq!(closed(&[1], &[2, 3, 4], 4), 0);
    assert_eq!(closed(&[1, 2], &[3, 4, 5], 4), 8);
    assert_eq!(closed(&[1, 2], &[3], 3), 8, "the survivor would be a majority by itself");
}

#[test]
fn a_full_disk_takes_a_write_back_but_no_new_value() {
    let (mut key, fences) = (Key::new(BucketType::Strict), GcFences::default());
    key.apply(&add(1));
    let mut record = Record { object: key.object.clone(), ..Record::default() };
    let mut accepts = |proposal: &Object| {
        let owners = Ownership::of(&ring_of(1..=3), &ObjectKey::new("b".parse().unwrap(), "k").unwrap(), NodeId(1));
        let minter = DotGenerator { directory: DirectoryId(1), run: 1, trusted: TrustedCounters::OfThisRun };
        let full = BatchContext { room: DiskRoom::ForDeletes, ..batch(minter, &fences) };
        let vote = Vote { ballot: Ballot::of(proposal), needed: 2 };
        apply(&mut record, owners, None, full, |replica, batch| replica.accept(batch, Ballot(0), proposal, vote))
            == Ok(Ok(()))
    };
    let write_back = key.open().into_object(Ballot(3));
    key.apply(&add(2));
    assert_eq!([accepts(&key.object), accepts(&write_back)], [false, true]);
}
