//! Settings of buckets: limits, and defaults for requests that do not state a quorum or a TTL.
//!
//! The number of replicas and the sibling mode are part of the layout instead (R1). The settings here move no data and
//! do not change the meaning of stored data, so any node can change them without a vote. The node then tells the other
//! nodes.
//!
//! Each setting of each bucket is a last-write-wins register:
//!
//! 1. A change gets a [`Version`] above the latest version that its node knows, whatever the node's clock shows. So an
//!    operator's change always replaces the value that the operator saw.
//! 2. Of two concurrent changes, the later change wins. If the times are equal, the greater directory id wins.
//! 3. [`Settings::merge`] keeps the later version of each register. It is commutative, associative and idempotent, so
//!    all nodes end with the same settings.
//!
//! Names and values are kept as text, so a node passes on settings that only a newer build knows. A cleared setting
//! keeps its register forever. Otherwise a merge could bring the old value back.

mod any_setting;
mod catch_up;
mod overwriting;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub use self::any_setting::{AnySetting, SettingError};
pub use self::catch_up::{CatchUp, Fetch, Progress};
pub use self::overwriting::Types;
use crate::codec;
use crate::coordinate::{MAX_OBJECT_BYTES, ObjectLimits};
use crate::fault::{self, Fault};
use crate::ids::DirectoryId;
use crate::name::BucketName;
use crate::quorum::{Level, MAX_REPLICAS, ReplicaCount};
use crate::wall::{InvalidLifetime, Lifetime, WallTime};

/// Maximum number of buckets with settings.
pub const MAX_BUCKETS: usize = 1000;
/// Maximum number of buckets that have or had settings. Both sides of a network partition can reach this limit, and
/// their merged settings then exceed it.
pub const MAX_REMEMBERED: usize = 10_000;
/// Upper limit of `max_siblings`.
pub const MAX_SIBLINGS: usize = 10_000;

/// A default for the requests of a bucket, or a limit. This enum is frozen: add new settings to [`AnySetting`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Setting {
    /// Default read quorum.
    R,
    /// Default write quorum.
    W,
    /// Default TTL of values.
    Ttl,
    /// [`ObjectLimits::siblings`].
    MaxSiblings,
    /// [`ObjectLimits::bytes`].
    MaxObjectSize,
    /// Default number of primaries in a read quorum. 0 makes the quorum sloppy.
    Pr,
    /// Default number of primaries in a write quorum. 0 makes the quorum sloppy.
    Pw,
    /// [`HttpDefaults::dw`].
    Dw,
    /// [`HttpDefaults::rw`].
    Rw,
    /// [`HttpDefaults::node_confirms`].
    NodeConfirms,
    /// [`HttpDefaults::notfound_ok`].
    NotfoundOk,
    /// [`HttpDefaults::basic_quorum`].
    BasicQuorum,
}

/// Why a change was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSetting {
    #[error("no setting of a bucket is named `{0}`")]
    Unknown(String),
    #[error("{}={text} is not a quorum: use one, quorum, all, or a number from 1 to {MAX_REPLICAS}", setting.name())]
    Level { setting: Setting, text: String },
    #[error("ttl={0} is not a number of milliseconds")]
    Millis(String),
    #[error(transparent)]
    Lifetime(#[from] InvalidLifetime),
    #[error("{}={text} is not possible: use 1 to {most}", setting.name())]
    Limit { setting: Setting, text: String, most: usize },
    #[error("{MAX_BUCKETS} buckets have settings, which is the limit: set those of another bucket to `default` first")]
    TooManyBuckets,
    #[error("{MAX_REMEMBERED} buckets have or had settings, which is the limit")]
    TooManyRemembered,
    #[error("{}={text} is neither true nor false", setting.name())]
    Switch { setting: Setting, text: String },
}

impl Setting {
    /// The settings that `starling bucket set` changes.
    pub const ALL: [Setting; 5] = [Setting::R, Setting::W, Setting::Ttl, Setting::MaxSiblings, Setting::MaxObjectSize];
    /// Riak's further properties of a bucket, which are changed over HTTP.
    pub const OF_RIAK: [Setting; 7] = [
        Setting::Pr,
        Setting::Pw,
        Setting::Dw,
        Setting::Rw,
        Setting::NodeConfirms,
        Setting::NotfoundOk,
        Setting::BasicQuorum,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Setting::R => "r",
            Setting::W => "w",
            Setting::Ttl => "ttl",
            Setting::MaxSiblings => "max_siblings",
            Setting::MaxObjectSize => "max_object_size",
            Setting::Pr => "pr",
            Setting::Pw => "pw",
            Setting::Dw => "dw",
            Setting::Rw => "rw",
            Setting::NodeConfirms => "node_confirms",
            Setting::NotfoundOk => "notfound_ok",
            Setting::BasicQuorum => "basic_quorum",
        }
    }

    /// # Errors
    /// [`InvalidSetting`] if the setting cannot have this value.
    pub fn check(self, text: &str) -> Result<(), InvalidSetting> {
        BucketSettings::default().read(self, text)
    }
}

impl FromStr for Setting {
    type Err = InvalidSetting;

    fn from_str(name: &str) -> Result<Self, InvalidSetting> {
        let named = Setting::ALL.into_iter().chain(Setting::OF_RIAK).find(|setting| setting.name() == name);
        named.ok_or_else(|| InvalidSetting::Unknown(name.to_owned()))
    }
}

/// The settings of one bucket that this build knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BucketSettings {
    pub r: Option<Level>,
    pub w: Option<Level>,
    pub ttl: Option<Lifetime>,
    pub max_siblings: Option<usize>,
    pub max_object_size: Option<usize>,
    pub pr: Option<Level>,
    pub pw: Option<Level>,
    pub http: HttpDefaults,
}

/// Defaults of the parameters that only HTTP requests have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HttpDefaults {
    /// The number of replicas that have to sync a write. Every acknowledgement is synced anyway, so `dw` only raises
    /// `w`.
    pub dw: Option<Level>,
    /// `r` and `w` of a delete.
    pub rw: Option<Level>,
    /// The number of different nodes that have to answer. Replicas are always on different nodes, so this only raises
    /// `r` and `w`.
    pub node_confirms: Option<Level>,
    /// If false, a read that finds nothing asks further replicas.
    pub notfound_ok: Option<bool>,
    /// If true, a read with `notfound_ok=false` asks only a majority of the replicas.
    pub basic_quorum: Option<bool>,
}

impl BucketSettings {
    /// Parses the value of a setting. A quorum is a word or a number, a time is in milliseconds, and a size is in
    /// bytes.
    fn read(&mut self, setting: Setting, text: &str) -> Result<(), InvalidSetting> {
        match setting {
            Setting::R => self.r = Some(read_level(setting, text)?),
            Setting::W => self.w = Some(read_level(setting, text)?),
            Setting::Ttl => {
                let millis = text.parse().map_err(|_| InvalidSetting::Millis(text.to_owned()))?;
                self.ttl = Some(Lifetime::try_from(Duration::from_millis(millis))?);
            }
            Setting::MaxSiblings => self.max_siblings = Some(read_limit(setting, text, MAX_SIBLINGS)?),
            Setting::MaxObjectSize => self.max_object_size = Some(read_limit(setting, text, MAX_OBJECT_BYTES)?),
            Setting::Pr => self.pr = Some(read_primaries(setting, text)?),
            Setting::Pw => self.pw = Some(read_primaries(setting, text)?),
            Setting::Dw => self.http.dw = Some(read_level(setting, text)?),
            Setting::Rw => self.http.rw = Some(read_level(setting, text)?),
            Setting::NodeConfirms => self.http.node_confirms = Some(read_level(setting, text)?),
            Setting::NotfoundOk => self.http.notfound_ok = Some(read_switch(setting, text)?),
            Setting::BasicQuorum => self.http.basic_quorum = Some(read_switch(setting, text)?),
        }
        Ok(())
    }

    /// The read quorum of a request that asks for `asked`. If `asked` is [`Level::Default`], the bucket's setting
    /// applies, limited to the number of replicas.
    pub fn r_for(&self, asked: Level, replicas: ReplicaCount) -> Level {
        asked_or(asked, self.r, replicas)
    }

    /// The write quorum, like [`BucketSettings::r_for`].
    pub fn w_for(&self, asked: Level, replicas: ReplicaCount) -> Level {
        asked_or(asked, self.w, replicas)
    }

    /// The primaries of a read quorum, like [`BucketSettings::r_for`].
    pub fn pr_for(&self, asked: Level, replicas: ReplicaCount) -> Level {
        asked_or(asked, self.pr, replicas)
    }

    /// The primaries of a write quorum, like [`BucketSettings::r_for`].
    pub fn pw_for(&self, asked: Level, replicas: ReplicaCount) -> Level {
        asked_or(asked, self.pw, replicas)
    }

    /// The `pr` of the read inside a write that asks for `pw`. The read is sloppy if the write is, unless only the bucket's
    /// `pw` says so and the bucket has a `pr` of its own.
    pub fn pr_of_write(&self, pw: Level) -> Level {
        let follows_bucket = pw == Level::Default && self.pr.is_none();
        let is_sloppy = pw == Level::SLOPPY || (follows_bucket && self.pw == Some(Level::SLOPPY));
        if is_sloppy { Level::SLOPPY } else { Level::Default }
    }

    /// These settings in a cluster whose quorums are sloppy by default.
    #[must_use]
    pub fn sloppy_by_default(self) -> BucketSettings {
        BucketSettings { pr: self.pr.or(Some(Level::SLOPPY)), pw: self.pw.or(Some(Level::SLOPPY)), ..self }
    }

    /// The bucket's limits. A limit that the bucket does not set is taken from `otherwise`.
    pub fn limits_or(&self, otherwise: ObjectLimits) -> ObjectLimits {
        ObjectLimits {
            siblings: self.max_siblings.unwrap_or(otherwise.siblings),
            bytes: self.max_object_size.unwrap_or(otherwise.bytes),
        }
    }
}

fn asked_or(asked: Level, set: Option<Level>, replicas: ReplicaCount) -> Level {
    match asked {
        Level::Default => set.unwrap_or_default().within(replicas),
        Level::Count(_) | Level::One | Level::Quorum | Level::All => asked,
    }
}

fn read_level(setting: Setting, text: &str) -> Result<Level, InvalidSetting> {
    match text.parse() {
        Ok(level @ (Level::One | Level::Quorum | Level::All)) => Ok(level),
        Ok(level @ Level::Count(1..=MAX_REPLICAS)) => Ok(level),
        Ok(Level::Count(_) | Level::Default) | Err(_) => Err(InvalidSetting::Level { setting, text: text.to_owned() }),
    }
}

fn read_primaries(setting: Setting, text: &str) -> Result<Level, InvalidSetting> {
    if text.parse() == Ok(Level::SLOPPY) { Ok(Level::SLOPPY) } else { read_level(setting, text) }
}

fn read_switch(setting: Setting, text: &str) -> Result<bool, InvalidSetting> {
    text.parse().map_err(|_| InvalidSetting::Switch { setting, text: text.to_owned() })
}

fn read_limit(setting: Setting, text: &str, most: usize) -> Result<usize, InvalidSetting> {
    let limit = text.parse().ok().filter(|limit| (1..=most).contains(limit));
    limit.ok_or_else(|| InvalidSetting::Limit { setting, text: text.to_owned(), most })
}

/// Orders the changes of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    /// The time of the change, by the clock of the node that made it. If that node knew a change with a later time, the
    /// time is just after that change.
    pub at: WallTime,
    /// The directory of the node that made the change.
    pub by: DirectoryId,
}

/// The last change of a setting. Registers are ordered by version and then by text, so that all nodes pick the same
/// winner even if two changes have equal versions. Only a copied directory can produce equal versions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Register {
    pub version: Version,
    /// None if the setting was cleared.
    pub text: Option<String>,
}

/// A hash of all settings; 0 if there are none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct SettingsChecksum(pub u64);

impl fmt::Display for SettingsChecksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The registers of a bucket, by the name of the setting.
pub type Registers = BTreeMap<String, Register>;

/// Changes of a bucket's settings, by name; none clears a setting.
pub type Changes = BTreeMap<String, Option<String>>;

/// The settings of all buckets.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Settings(BTreeMap<BucketName, Registers>);

impl Settings {
    pub fn from_parts(registers: impl IntoIterator<Item = (BucketName, Registers)>) -> Settings {
        Settings(registers.into_iter().collect())
    }

    /// The buckets that have or had settings.
    pub fn buckets(&self) -> impl Iterator<Item = (&BucketName, &Registers)> {
        self.0.iter()
    }

    /// The buckets in which a user's setting is in force.
    pub fn configured_buckets(&self) -> impl Iterator<Item = &BucketName> {
        let is_set = |(name, register): (&String, &Register)| register.text.is_some() && !AnySetting::is_hidden(name);
        self.buckets().filter(move |(_, registers)| registers.iter().any(is_set)).map(|(bucket, _)| bucket)
    }

    /// The settings of only those buckets that a client may see.
    #[must_use]
    pub fn only_of(&self, keep: impl Fn(&BucketName) -> bool) -> Settings {
        let kept = self.buckets().filter(|(bucket, _)| keep(bucket));
        Settings::from_parts(kept.map(|(bucket, registers)| (bucket.clone(), registers.clone())))
    }

    pub fn registers(&self, bucket: &BucketName) -> Option<&Registers> {
        self.0.get(bucket)
    }

    /// The stored settings of a bucket. Values that only a newer build can parse are ignored.
    pub fn of(&self, bucket: &BucketName) -> BucketSettings {
        self.parse(bucket, |_| true)
    }

    /// The settings that requests use: those that suit the bucket's type.
    pub fn in_effect(&self, bucket: &BucketName) -> BucketSettings {
        self.parse(bucket, |setting| bucket.properties().why_ignored(setting).is_none())
    }

    fn parse(&self, bucket: &BucketName, is_wanted: impl Fn(Setting) -> bool) -> BucketSettings {
        let mut settings = BucketSettings::default();
        for (name, register) in self.0.get(bucket).into_iter().flatten() {
            if let (Ok(setting), Some(text)) = (name.parse(), &register.text)
                && is_wanted(setting)
            {
                drop(settings.read(setting, text));
            }
        }
        settings
    }

    /// Whether the feed of a bucket is on.
    pub fn has_feed(&self, bucket: &BucketName) -> bool {
        let register = self.0.get(bucket).and_then(|registers| registers.get(AnySetting::FEED));
        register.is_some_and(|register| register.text.as_deref() == Some("on"))
    }

    /// The buckets that are backed up, each with the time through which its last backup is complete. A backup needs the feed,
    /// so a bucket whose feed is off does not count.
    pub fn backup_times(&self) -> impl Iterator<Item = (&BucketName, WallTime)> {
        self.times_in(AnySetting::LAST_BACKUP)
    }

    /// Like [`Settings::backup_times`], for the tables of continuous backups.
    pub fn continuous_backup_times(&self) -> impl Iterator<Item = (&BucketName, WallTime)> {
        self.times_in(AnySetting::LAST_CONTINUOUS_BACKUP)
    }

    fn times_in(&self, setting: &'static str) -> impl Iterator<Item = (&BucketName, WallTime)> {
        self.buckets().filter_map(move |(bucket, registers)| {
            let register = registers.get(setting)?;
            // A time after the change itself comes from a fast clock.
            let time = WallTime(register.text.as_deref()?.parse().ok()?).min(register.version.at);
            self.has_feed(bucket).then_some((bucket, time))
        })
    }

    /// The buckets into which a backup was restored.
    pub fn restored_buckets(&self) -> impl Iterator<Item = &BucketName> {
        self.buckets()
            .filter_map(|(bucket, registers)| registers.get(AnySetting::RESTORED)?.text.is_some().then_some(bucket))
    }

    /// When a backup was last restored into the bucket, or an export was imported.
    pub fn restored_at(&self, bucket: &BucketName) -> Option<WallTime> {
        self.0.get(bucket)?.get(AnySetting::RESTORED)?.text.as_deref()?.parse().ok().map(WallTime)
    }

    /// Makes a change that is later than everything these settings contain.
    ///
    /// # Errors
    /// [`SettingError`], with nothing changed.
    pub fn apply(
        &mut self,
        bucket: &BucketName,
        changes: &Changes,
        now: WallTime,
        by: DirectoryId,
    ) -> Result<(), SettingError> {
        for (name, text) in changes {
            let setting: AnySetting = name.parse()?;
            text.as_deref().map_or(Ok(()), |text| setting.check(text))?;
        }
        Ok(self.write_registers(bucket, changes, now, by)?)
    }

    /// The caller has checked the names and values of `changes`.
    pub(crate) fn write_registers(
        &mut self,
        bucket: &BucketName,
        changes: &Changes,
        now: WallTime,
        by: DirectoryId,
    ) -> Result<(), InvalidSetting> {
        // Clearing a setting that was never set changes nothing.
        let known = |name| self.0.get(bucket).is_some_and(|registers| registers.contains_key(name));
        let changes: Vec<_> = changes.iter().filter(|(name, text)| text.is_some() || known(*name)).collect();
        if changes.is_empty() {
            return Ok(());
        }
        self.check_room(bucket, changes.iter().any(|(name, text)| takes_room(name, text.as_deref())))?;
        let registers = self.0.entry(bucket.clone()).or_default();
        for (name, text) in changes {
            let known = registers.get(name).map(|register| register.version.at);
            let at = known.map_or(now, |known| now.max(known.after(Duration::from_millis(1))));
            let register = Register { version: Version { at, by }, text: text.clone() };
            registers.insert(name.clone(), register);
        }
        Ok(())
    }

    fn check_room(&self, bucket: &BucketName, sets_something: bool) -> Result<(), InvalidSetting> {
        let has_some =
            |registers: &Registers| registers.iter().any(|(name, register)| takes_room(name, register.text.as_deref()));
        let others = self.0.iter().filter(|(other, registers)| *other != bucket && has_some(registers)).count();
        if sets_something && others >= MAX_BUCKETS {
            return Err(InvalidSetting::TooManyBuckets);
        }
        if !self.0.contains_key(bucket) && self.0.len() >= MAX_REMEMBERED {
            return Err(InvalidSetting::TooManyRemembered);
        }
        Ok(())
    }

    /// Keeps the later change of each setting.
    pub fn merge(&mut self, others: &Settings) {
        for (bucket, registers) in &others.0 {
            let own = self.0.entry(bucket.clone()).or_default();
            for (name, theirs) in registers {
                let is_later = own.get(name).is_none_or(|own| own < theirs);
                if is_later || fault::is_on(Fault::SettingsByArrival) {
                    own.insert(name.clone(), theirs.clone());
                }
            }
        }
    }

    pub fn checksum(&self) -> SettingsChecksum {
        if self.0.is_empty() { SettingsChecksum(0) } else { SettingsChecksum(xxh3_64(&codec::encode(self))) }
    }
}

/// Whether a setting makes its bucket count towards [`MAX_BUCKETS`]. A mark does not, because users do not clear it.
fn takes_room(name: &str, text: Option<&str>) -> bool {
    text.is_some() && !AnySetting::is_mark(name)
}
