//! One round of the feed: from a page of each log to the keys that get an event, and to the next cursor.
//!
//! A position passes a change only when a read of the key covers the change's clock (R18). A read can miss a change for two
//! reasons, and the node that has logged the change tells them apart:
//!
//! - It still holds that state. The write has not reached a majority of the primaries yet, so the position waits.
//! - It no longer holds that state. It has handed its copy to all primaries, or tombstone GC has removed the key. A read that
//!   begins afterwards returns the later state, even if it finds no value.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Cursor, Delivered, LogItem, LogPage};
use crate::clock::Clock;
use crate::fault::{self, Fault};
use crate::ids::DirectoryId;
use crate::name::ObjectKey;
use crate::ring::Ring;

pub struct Round<'a> {
    pages: Vec<(DirectoryId, LogPage)>,
    delivered: &'a mut Delivered,
    /// The clock of the latest read of each key.
    reads: BTreeMap<ObjectKey, Clock>,
    /// The reads that have to be repeated.
    outdated: BTreeMap<ObjectKey, Clock>,
    /// What a directory held of a key before the latest read of that key began.
    held: BTreeMap<(DirectoryId, ObjectKey), Clock>,
}

/// The result of a round.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Advanced {
    /// The keys whose latest read is an event.
    pub events: Vec<ObjectKey>,
    /// The logs that were read to their ends.
    pub read_to_end: BTreeSet<DirectoryId>,
    /// Whether a log that was not read to its end has made progress, so that another round should follow at once.
    pub has_more: bool,
    /// The age of the oldest item in the pages.
    pub lag: Duration,
}

impl<'a> Round<'a> {
    pub fn new(pages: Vec<(DirectoryId, LogPage)>, delivered: &'a mut Delivered) -> Round<'a> {
        Round { pages, delivered, reads: BTreeMap::new(), outdated: BTreeMap::new(), held: BTreeMap::new() }
    }

    /// Up to `limit` keys that have to be read. The logs take turns, so that each log advances even if only the first keys
    /// fit into a reply.
    pub fn keys_to_read(&self, limit: usize) -> Vec<ObjectKey> {
        let longest = self.pages.iter().map(|(_, page)| page.items.len()).max().unwrap_or(0);
        let in_turns = (0..longest).flat_map(|at| self.pages.iter().filter_map(move |(_, page)| page.items.get(at)));
        let mut seen = BTreeSet::new();
        let changes = in_turns.filter_map(|(_, item)| self.undelivered(item));
        changes.filter(|(key, _)| seen.insert(*key)).map(|(key, _)| key.clone()).take(limit).collect()
    }

    /// Notes the clock that a majority of the key's primaries holds.
    pub fn note_read(&mut self, key: ObjectKey, clock: Clock) {
        self.reads.insert(key, clock);
    }

    /// For each log, the keys whose reads have missed one of its changes.
    pub fn missed(&self) -> BTreeMap<DirectoryId, BTreeSet<ObjectKey>> {
        let mut missed = BTreeMap::<DirectoryId, BTreeSet<ObjectKey>>::new();
        for (directory, page) in &self.pages {
            for (key, clock) in page.items.iter().filter_map(|(_, item)| self.undelivered(item)) {
                if self.reads.get(key).is_some_and(|read| !read.covers_all(clock)) {
                    missed.entry(*directory).or_default().insert(key.clone());
                }
            }
        }
        missed
    }

    /// Notes the clock of a directory's own copy; it is empty if there is no copy. The key then has to be read again. Returns
    /// whether the copy has writes that the last read has missed.
    pub fn note_held(&mut self, directory: DirectoryId, key: ObjectKey, clock: Clock) -> bool {
        self.outdated.extend(self.reads.remove_entry(&key));
        let is_ahead = self.outdated.get(&key).is_none_or(|read| !read.covers_all(&clock));
        self.held.insert((directory, key), clock);
        is_ahead
    }

    /// Moves each position up to the first change that is neither delivered nor read.
    pub fn finish(mut self, cursor: &mut Cursor, ring: &Ring) -> Advanced {
        let mut advanced = Advanced::default();
        for (directory, page) in std::mem::take(&mut self.pages) {
            advanced.lag = advanced.lag.max(page.age);
            let before = cursor.position(directory);
            let mut is_complete = true;
            for (after, item) in page.items {
                match item {
                    LogItem::Copied { source, up_to, .. } => cursor.note_copy(source, up_to),
                    LogItem::Changed { key, clock, .. } => {
                        is_complete = self.deliver(directory, key, &clock, &mut advanced.events);
                    }
                }
                if !is_complete {
                    break;
                }
                cursor.move_to(directory, after);
            }
            if is_complete {
                cursor.move_to(directory, page.next);
            }
            if is_complete && page.is_last {
                advanced.read_to_end.insert(directory);
            } else {
                advanced.has_more |= cursor.position(directory) != before;
            }
        }
        let mut seen = BTreeSet::new();
        advanced.events.retain(|key| seen.insert(key.clone()));
        cursor.forget_departed(ring, &advanced.read_to_end);
        advanced
    }

    /// Returns whether the position may pass this change. Adds an event, unless the consumer has the key's state already.
    fn deliver(&mut self, directory: DirectoryId, key: ObjectKey, clock: &Clock, events: &mut Vec<ObjectKey>) -> bool {
        if self.delivered.covers(&key, clock) {
            return true;
        }
        let Some(read) = self.reads.get(&key) else { return fault::is_on(Fault::FeedSkipsUnread) };
        let is_gone = || self.held.get(&(directory, key.clone())).is_some_and(|held| !held.covers_all(clock));
        if !read.covers_all(clock) && !is_gone() {
            return false;
        }
        let is_news =
            if read.is_empty() { !fault::is_on(Fault::FeedSkipsReaped) } else { !self.delivered.covers(&key, read) };
        self.delivered.note(&key, read);
        self.delivered.note(&key, clock);
        events.extend(is_news.then_some(key));
        true
    }

    fn undelivered<'i>(&self, item: &'i LogItem) -> Option<(&'i ObjectKey, &'i Clock)> {
        match item {
            LogItem::Changed { key, clock, .. } => (!self.delivered.covers(key, clock)).then_some((key, clock)),
            LogItem::Copied { .. } => None,
        }
    }
}
