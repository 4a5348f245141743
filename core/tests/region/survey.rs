//! What the model leaves out of surveys: several keys, unusable answers, and rebuilding primaries.

use starling_core::ids::ClusterId;
use starling_core::region::Holding::{Covers, Nothing, Other};
use starling_core::region::{Findings, Holding, Survey};
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::tombstone_gc::GcRole;

use super::{clock, key};

const REGIONS: [ClusterId; 2] = [ClusterId(1), ClusterId(2)];

fn findings(holdings: &[Holding]) -> Findings {
    Findings { epoch: Epoch(1), regions: REGIONS.into(), holdings: holdings.to_vec() }
}

/// A survey of four keys after these answers of the other region.
fn survey(passes: impl IntoIterator<Item = Option<Findings>>) -> Survey {
    let mut survey = Survey::new(Partition(0), REGIONS.into(), (0..4).map(|at| (key(at), clock(&[2]))).collect());
    for theirs in passes {
        survey.hear(&REGIONS.into_iter().zip([findings(&[Covers; 4])].into_iter().chain(theirs)).collect());
    }
    survey
}

#[test]
fn a_key_is_cleared_after_two_equal_answers_without_an_objection() {
    let first = Some(findings(&[Other, Covers, Nothing, Nothing]));
    let halfway = survey([first.clone()]);
    assert!(halfway.cleared().is_empty());
    assert!(halfway.questions().unwrap().iter().map(|(_, question)| question.raises_fence).eq([false, true]));
    let over = survey([first, Some(findings(&[Other, Covers, Covers, Nothing]))]);
    assert_eq!((over.questions(), over.cleared()), (None, [key(1), key(3)].into()));
}

#[test]
fn silence_a_short_answer_a_new_epoch_and_other_links_are_objections() {
    let good = || findings(&[Covers; 4]);
    let other_links = Findings { regions: [1, 2, 3].map(ClusterId).into(), ..good() };
    for second in [None, Some(findings(&[])), Some(Findings { epoch: Epoch(2), ..good() }), Some(other_links)] {
        assert!(survey([Some(good()), second.clone()]).cleared().is_empty(), "{second:?}");
    }
}

#[test]
fn a_region_with_a_rebuilding_primary_objects() {
    for held in [Covers, Nothing] {
        assert_eq!(Holding::of_region(&[(GcRole::Primary, held), (GcRole::RebuildingPrimary, held)]), Other);
    }
}

#[test]
fn an_offer_is_covered_only_by_a_majority_of_all_primaries() {
    let answers: [&[Holding]; 4] =
        [&[Covers, Covers, Other], &[Covers, Nothing], &[Nothing, Nothing, Other], &[Nothing]];
    assert_eq!(answers.map(|copies| Holding::of_majority(copies, 3)), [Covers, Nothing, Other, Other]);
}
