//! What clients have read, what backups have claimed, and which results of a restore follow from both.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;
use starling_admin::units::{moment, parse_moment};
use starling_client::BucketType;
use starling_core::name::BucketName;
use starling_core::wall::WallTime;
use starling_tests::{list, text};

use super::plan::Selection;

pub const TYPES: [BucketType; 5] =
    [BucketType::Default, BucketType::Counters, BucketType::Sets, BucketType::Maps, BucketType::Strict];
pub const KEYS: [&str; 4] = ["a1", "a2", "b1", "b2"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub bucket: &'static str,
    pub bucket_type: BucketType,
    pub name: &'static str,
}

/// The siblings of a key, each with its metadata and whether it expires.
pub type Values = BTreeSet<String>;
pub type State = BTreeMap<Key, Values>;

/// A restore point, as `backup create` has reported it.
#[derive(Debug, Clone, Copy)]
pub struct Claim {
    pub complete_through: WallTime,
    pub closed: WallTime,
    pub is_only_shop: bool,
}

/// A restore that has exited with 0.
pub struct Restored {
    pub at: Option<WallTime>,
    pub selection: Selection,
    pub replaces: bool,
    pub report: Value,
    pub before: State,
    pub after: State,
}

#[derive(Default)]
pub struct Model {
    history: BTreeMap<Key, Vec<Version>>,
    /// The oldest point is first.
    pub claims: Vec<Claim>,
}

/// A key may have had these values from the start of the change that made them, until the end of the next change.
struct Version {
    values: Values,
    from: WallTime,
    until: WallTime,
}

const NEVER: WallTime = WallTime(u64::MAX);

impl Model {
    /// Records the result of a change. A rollback or a restore is a change like any other.
    pub fn record(&mut self, state: State, began: WallTime, ended: WallTime) {
        for (key, values) in state {
            let empty = Version { values: Values::new(), from: WallTime(0), until: NEVER };
            let versions = self.history.entry(key).or_insert_with(|| vec![empty]);
            if let Some(last) = versions.last_mut().filter(|last| last.values != values) {
                last.until = ended;
                versions.push(Version { values, from: began, until: NEVER });
            }
        }
    }

    /// # Panics
    /// If the restore or a backup has not told the truth.
    pub fn judge(&self, restored: &Restored) {
        let closed = time(&restored.report["closed"]);
        assert!(closed <= restored.at.unwrap_or(NEVER), "the restored point is later than --at");
        let wrong: Vec<String> = Key::all().filter_map(|key| self.judge_key(restored, key).err()).collect();
        assert!(wrong.is_empty(), "the history does not allow this restore:\n{}", wrong.join("\n"));

        let filled =
            |from: &State, to: &State| Key::all().filter(|key| from[key].is_empty() && !to[key].is_empty()).count();
        assert_eq!(restored.report["created"], filled(&restored.before, &restored.after), "created keys");
        assert_eq!(restored.report["deleted"], filled(&restored.after, &restored.before), "deleted keys");
    }

    fn judge_key(&self, restored: &Restored, key: Key) -> Result<(), String> {
        let (before, after) = (&restored.before[&key], &restored.after[&key]);
        let untouched = || (before == after).then_some(()).ok_or(format!("{key} changed from {before:?} to {after:?}"));
        let Some(source) = source_of(key, restored.selection) else { return untouched() };
        let claimed = self.claimed(source, restored.at.unwrap_or(NEVER));
        let closed = time(&restored.report["closed"]);

        if !list(&restored.report["buckets"]).iter().any(|bucket| text(bucket) == source.bucket_name().label()) {
            let saved = self.between(source, claimed, restored.at.unwrap_or(NEVER));
            let was_empty = saved.iter().any(|values| values.is_empty());
            return if was_empty { untouched() } else { Err(format!("{source} is left out, but had {saved:?}")) };
        }
        if !restored.replaces && !before.is_empty() {
            return untouched();
        }
        let complete_through = claimed.max(time(&restored.report["complete_through"]));
        let saved = self.between(source, complete_through, closed);
        if saved.contains(&after) {
            return Ok(());
        }
        Err(format!("{key} is {after:?}, but from {} to {} it had {saved:?}", moment(complete_through), moment(closed)))
    }

    /// The latest time through which any point up to `at` has claimed to have this key.
    fn claimed(&self, key: Key, at: WallTime) -> WallTime {
        let covers = |claim: &&Claim| claim.closed <= at && (!claim.is_only_shop || key.bucket == "shop");
        self.claims.iter().filter(covers).map(|claim| claim.complete_through).max().unwrap_or_default()
    }

    fn between(&self, key: Key, first: WallTime, last: WallTime) -> Vec<&Values> {
        let versions = self.history[&key].iter().filter(|version| version.from <= last && version.until >= first);
        versions.map(|version| &version.values).collect()
    }
}

/// The key of the backup from which a restore takes this key.
fn source_of(key: Key, selection: Selection) -> Option<Key> {
    match selection {
        Selection::All => Some(key),
        Selection::Shop => (key.bucket == "shop").then_some(key),
        Selection::ShopIntoCopy => (key.bucket == "copy").then_some(Key { bucket: "shop", ..key }),
        Selection::Prefix => key.name.starts_with('a').then_some(key),
    }
}

fn time(field: &Value) -> WallTime {
    parse_moment(text(field)).unwrap()
}

impl Claim {
    pub fn parse(line: &str) -> Claim {
        let point: Value = serde_json::from_str(line).unwrap();
        Claim {
            complete_through: time(&point["complete_through"]),
            closed: time(&point["closed"]),
            is_only_shop: false,
        }
    }
}

impl Key {
    pub fn all() -> impl Iterator<Item = Key> {
        let typed = TYPES.into_iter().flat_map(|bucket_type| [("shop", bucket_type), ("copy", bucket_type)]);
        let buckets = typed.chain([("cache", BucketType::Default)]);
        buckets.flat_map(|(bucket, bucket_type)| KEYS.map(|name| Key { bucket, bucket_type, name }))
    }

    pub fn bucket_name(self) -> BucketName {
        self.bucket.parse::<BucketName>().unwrap().with_type(self.bucket_type)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket_name().label(), self.name)
    }
}
