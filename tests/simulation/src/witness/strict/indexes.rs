//! Checks that an undecided write does not hide the chosen value of a strict key from queries (R42).

use std::collections::{BTreeMap, BTreeSet};

use starling_core::name::{BucketName, ObjectKey};
use starling_core::strict::Ballot;
use starling_storage::{Batch, Space, inspect};

use super::rounds::Proposal;
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};
use crate::names;
use crate::witness::{Invariant, Witness};
use crate::workload::tags::{self, Tag};

impl Witness {
    /// A batch that replaces a state may delete the entries of that state only if a later state is chosen.
    pub(in crate::witness) fn check_replaced_entries(&mut self, host: HostId, key: &ObjectKey, batch: &Batch) {
        let Some(rounds) = self.strict.rounds.get(key) else { return };
        let (Some(before), Some(_)) = self.disk(host).last_change(key) else { return };
        let (ballot, name) = (Ballot::of(&before.object), self.names.host(host));
        let is_obsolete = rounds.proposals.range(ballot.plus(1)..).any(|(later, _)| rounds.may_be_chosen(*later));
        let deletes = batch.changes().iter().filter(|change| change.space == Space::Trees && change.value.is_none());
        let entries = deletes.filter_map(|change| inspect::index_entry(&change.key));
        let deleted: BTreeSet<_> =
            entries.filter(|entry| !entry.is_marker && entry.key == *key.key()).map(|entry| entry.term).collect();
        for tag in tags::indexed(&before.object) {
            self.require(Invariant::IndexEntriesKept, key, is_obsolete || !deleted.contains(&tags::term(tag)), || {
                format!(
                    "{name} deletes the entry of the tag {tag}, but nothing after {} is chosen",
                    names::ballot(ballot)
                )
            });
        }
    }

    /// The last chosen ballot of each key. Leaves out a key if an acceptor may be unable to read its vote yet.
    pub(in crate::witness) fn chosen_in(&self, bucket: &BucketName) -> BTreeMap<ObjectKey, Ballot> {
        let keys = self.strict.rounds.iter().filter(|(key, _)| key.bucket() == bucket);
        let chosen = keys.filter_map(|(key, rounds)| {
            let ballot = rounds.last_chosen(|_| true);
            let is_readable = rounds.proposals.get(&ballot)?.acceptors.iter().all(|node| self.is_readable(*node));
            is_readable.then(|| (key.clone(), ballot))
        });
        chosen.collect()
    }

    /// The tags that `chosen` shares with every later chosen state.
    pub(in crate::witness) fn chosen_tags(&self, key: &ObjectKey, chosen: Ballot, sent: SimTime) -> Vec<Tag> {
        if self.strict.excused.contains_key(key) || self.excuses_by_home(key) {
            return Vec::new();
        }
        let (rounds, latest) = (&self.strict.rounds[key], time::wall().after(self.expiry_error()));
        let tags_of = |proposal: &Proposal| {
            let views = self.views(key, &proposal.object, sent).into_iter();
            views.map(|view| self.shown_tags(key, &view, latest)).reduce(|old, new| &old & &new).unwrap_or_default()
        };
        let is_kept = |tag: &Tag| {
            let mut without_tag = rounds.proposals.range(chosen..).filter(|(_, later)| !tags_of(later).contains(tag));
            !without_tag.any(|(ballot, _)| rounds.may_be_chosen(*ballot))
        };
        tags_of(&rounds.proposals[&chosen]).into_iter().filter(is_kept).collect()
    }
}
