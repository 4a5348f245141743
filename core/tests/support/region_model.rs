//! An exhaustive model of one deleted key in several regions (R30 to R33). It visits every interleaving of shipments,
//! handoffs, the members' answers to a survey, GC rounds, and the removal of a node. It calls the production code.
//!
//! The model stays small because it allows more than real nodes do:
//!
//! - Every node sends its copy all the time, with the newest ticket that it may use. A message can reach each primary at
//!   any later time, repeatedly, or never. So only the highest fence of each version in flight matters.
//! - One successful survey allows any number of rounds in all regions. So surveys need no leader, and do not overlap.
//!
//! A round is one step, because `gc_model` checks its stages. Lost disks, forced removals and changes of links are left
//! out.

#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod region;
pub mod scenarios;

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher as _};

use starling_core::ids::{ClusterId, NodeId};
use starling_core::name::ObjectKey;
use starling_core::region::{Findings, Survey, is_current, is_wanted};

use self::region::{Answer, PARTITION, Region, Version};
use super::ensure;
use super::rings::ring_of;

#[derive(Clone, Hash)]
pub struct World {
    regions: Vec<Region>,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    /// The first primary of the first region has the value.
    Written,
    /// This many passes of the survey are over. A survey that fails starts again.
    Surveying(usize),
    Cleared,
}

/// What happens in one region.
#[derive(Debug, Clone, Copy)]
enum Step {
    Delete,
    Receive { member: usize, version: Version },
    DropHint { member: usize },
    Inspect { member: usize },
    RemoveNode,
    Collect,
}

impl World {
    /// Returns the number of states, or a violation with the shortest list of regions and steps that leads to it.
    pub fn check(mut self) -> Result<usize, String> {
        // The members know a later ring, so only the removed node confirms its own ring.
        let removed_is_current = is_current(&ring_of(1..=3), &[NodeId(3)].into());
        self.send(removed_is_current);
        let (mut seen, mut settled, mut has_emptied) = (BTreeSet::new(), BTreeSet::new(), false);
        let mut queue = VecDeque::from([(self, Vec::new())]);
        while let Some((world, path)) = queue.pop_front() {
            ensure!(!world.regions.iter().any(Region::has_resurrected), "the deleted value returns after {path:?}");
            let copies: Vec<_> = world.regions.iter().map(Region::copies).collect();
            // A value that has survived a round is reported when it returns.
            let has_tombstone = copies.iter().flatten().any(|copy| *copy == Version::Tombstone);
            if has_tombstone && settled.insert(copies) {
                ensure!(world.clone().settles(), "tombstones stay for ever after {path:?}");
            }
            has_emptied |= world.is_empty();
            for (region, step) in world.steps() {
                let mut next = world.clone();
                next.take(region, step);
                next.send(removed_is_current);
                if seen.insert(next.fingerprint()) {
                    queue.push_back((next, [&path[..], &[(region, step)]].concat()));
                }
            }
        }
        assert!(has_emptied, "no interleaving removes all tombstones");
        Ok(seen.len())
    }

    fn send(&mut self, removed_is_current: bool) {
        for from in 0..self.regions.len() {
            for version in Version::STORED {
                let sender = &self.regions[from];
                let (holds, ships) = (sender.holds(version), sender.ships(version, removed_is_current));
                for (to, receiver) in self.regions.iter_mut().enumerate() {
                    if (to == from && holds) || (to != from && ships) {
                        receiver.put_in_flight(version);
                    }
                }
            }
        }
    }

    /// Whether the key disappears once the tombstone is due and nothing is delayed. Each region gets one survey and one
    /// round, and all regions compare their trees in between.
    fn settles(mut self) -> bool {
        for leader in 0..self.regions.len() {
            self.compare_trees();
            for region in &mut self.regions {
                region.forget_survey();
                (0..2).for_each(|_| region.inspect_all());
            }
            if !self.survey_after(2).cleared().is_empty() && self.regions[leader].agrees() {
                self.regions[leader].collect();
            }
        }
        self.is_empty()
    }

    fn compare_trees(&mut self) {
        self.regions.iter_mut().for_each(|region| region.converge_with(Version::Nothing));
        for version in Version::STORED {
            let is_offered = self.regions.iter().any(|region| region.holds(version));
            for region in &mut self.regions {
                if is_offered && is_wanted(region.answer_offer(version), version == Version::Tombstone) {
                    region.converge_with(version);
                }
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.regions.iter().all(|region| !Version::STORED.into_iter().any(|version| region.holds(version)))
    }

    fn steps(&self) -> Vec<(usize, Step)> {
        let mut steps = Vec::from_iter((self.stage == Stage::Written).then_some((0, Step::Delete)));
        for (at, region) in self.regions.iter().enumerate() {
            steps.extend(region.steps(self.stage).into_iter().map(|step| (at, step)));
        }
        steps
    }

    fn take(&mut self, region: usize, step: Step) {
        self.regions[region].take(step);
        match (step, self.stage) {
            (Step::Delete, _) => self.continue_survey(0),
            (_, Stage::Surveying(passes)) if self.regions.iter().all(|region| region.answers.len() > passes) => {
                self.continue_survey(passes + 1);
            }
            _ => {}
        }
    }

    fn continue_survey(&mut self, passes: usize) {
        let survey = self.survey_after(passes);
        if let Some(questions) = survey.questions() {
            for (region, _) in questions.iter().filter(|(_, question)| question.raises_fence) {
                self.regions[region.0 as usize].raise_fence();
            }
            self.stage = Stage::Surveying(passes);
        } else {
            self.regions.iter_mut().for_each(Region::forget_survey);
            self.stage = if survey.cleared().is_empty() { Stage::Surveying(0) } else { Stage::Cleared };
        }
    }

    /// Replays the answers, because a `Survey` cannot be hashed.
    fn survey_after(&self, passes: usize) -> Survey {
        let ids: BTreeSet<_> = (0..self.regions.len() as u64).map(ClusterId).collect();
        let key = ObjectKey::new("b".parse().unwrap(), "k").unwrap();
        let mut survey = Survey::new(PARTITION, ids.clone(), vec![(key, Version::Tombstone.clock())]);
        for pass in 0..passes {
            let answers = self.regions.iter().map(|region| {
                let Answer(epoch, holding) = region.answers[pass];
                Findings { epoch, regions: ids.clone(), holdings: vec![holding] }
            });
            survey.hear(&ids.iter().copied().zip(answers).collect());
        }
        survey
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}
