//! Translates between Riak's properties and the rules and settings of a bucket.
//!
//! Sending a property with its current value changes nothing, so a client can send back all properties that it has
//! read.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use starling_core::bucket_type::{RulesSource, TypeProperties};
use starling_core::coordinate::ObjectLimits;
use starling_core::layout::BucketRules;
use starling_core::name::{BucketName, BucketType};
use starling_core::object::SiblingMode;
use starling_core::quorum::{Level, ReplicaCount};
use starling_core::settings::{AnySetting, BucketSettings, Changes, Setting};

use crate::http::parameters::parse_lifetime;

/// The reason for each rejected property, by property name.
pub type Reasons = BTreeMap<String, String>;

/// What has properties.
pub enum Owner {
    Bucket(BucketName),
    Type(BucketType),
}

/// The current properties of a bucket or a bucket type.
pub struct Properties {
    pub owner: Owner,
    pub rules: BucketRules,
    pub settings: BucketSettings,
    pub has_feed: bool,
    /// The cluster's replication factor, which is the maximum for `n_val`.
    pub most_replicas: ReplicaCount,
    /// The limits of this node.
    pub limits: ObjectLimits,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Update {
    /// The new rules, or `None` if they do not change.
    pub rules: Option<BucketRules>,
    pub settings: Changes,
    /// The request names last-write-wins, even if the bucket has that mode already.
    pub overwrites: bool,
}

impl Owner {
    pub fn bucket(&self) -> Option<&BucketName> {
        match self {
            Owner::Bucket(bucket) => Some(bucket),
            Owner::Type(_) => None,
        }
    }

    fn of_type(&self) -> &'static TypeProperties {
        match self {
            Owner::Bucket(bucket) => bucket.properties(),
            Owner::Type(bucket_type) => bucket_type.properties(),
        }
    }
}

impl Properties {
    pub fn shown(&self) -> Map<String, Value> {
        let (keeps_siblings, of_type) = (self.rules.mode == SiblingMode::Keep, self.owner.of_type());
        let name = self.owner.bucket().map(|bucket| ("name", json!(bucket.as_str())));
        let data_type = of_type.data_type().map(|data_type| ("datatype", json!(data_type.as_str())));
        let rules = [
            ("n_val", json!(self.replicas(self.rules).get())),
            ("allow_mult", json!(keeps_siblings && !of_type.has_versions())),
            ("last_write_wins", json!(!keeps_siblings)),
            ("dvv_enabled", json!(true)),
        ];
        let settings = all_settings().map(|setting| (setting.name(), self.shown_setting(setting)));
        let settings = settings.chain([(AnySetting::FEED, json!(self.has_feed))]).chain(data_type);
        let settings = settings.chain(of_type.uses_paxos().then(|| ("consistent", json!(true))));
        name.into_iter().chain(rules).chain(settings).map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Computes the update that `props` asks for.
    ///
    /// # Errors
    ///
    /// Every invalid property, with its reason.
    pub fn update(&self, props: &Map<String, Value>) -> Result<Update, Reasons> {
        let (shown, of_type, mut reasons) = (self.shown(), self.owner.of_type(), Reasons::new());
        let mut note = |name: &str, reason| drop(reasons.insert(name.to_owned(), reason));
        let mode = sibling_mode(props).map_err(|(name, reason)| note(name, reason.to_owned())).ok().flatten();
        // Strict buckets show `allow_mult: false`, but have no sibling mode.
        let mode = mode.filter(|_| !of_type.has_versions());
        let mut rules = BucketRules { mode: mode.unwrap_or(self.rules.mode), ..self.rules };
        let is_changed = |name: &str| props.get(name).is_some_and(|value| shown.get(name) != Some(value));
        // An unset `pr` or `pw` follows `r` or `w`, so its present value has to be stored if that quorum changes.
        let would_follow = |name: &str| (name == "pr" && is_changed("r")) || (name == "pw" && is_changed("w"));
        let changed = || props.iter().filter(|(name, _)| is_changed(name) || would_follow(name));
        if let Some((name, value)) = changed().find(|(name, _)| *name == "n_val") {
            rules.replicas = self.n_val(value).map_err(|reason| note(name, reason)).unwrap_or(rules.replicas);
        }
        let mut settings = Changes::new();
        let fixed = || format!("cannot be changed for the bucket type `{}`: leave it out", of_type.name);
        for (name, value) in changed() {
            match (name.as_str(), name.parse()) {
                (_, Ok(setting)) => match stored_form(setting, value, self.replicas(rules)) {
                    Ok(text) => drop(settings.insert(name.clone(), text)),
                    Err(reason) => note(name, reason),
                },
                (AnySetting::FEED, _) => match stored_feed(value) {
                    Ok(text) => drop(settings.insert(name.clone(), text)),
                    Err(reason) => note(name, reason),
                },
                ("n_val" | "allow_mult" | "last_write_wins", _) if of_type.rules == RulesSource::PlainBucket => {
                    note(
                        name,
                        "follows the plain bucket with the same name: set it at /buckets/BUCKET/props".to_owned(),
                    );
                }
                ("n_val" | "allow_mult" | "last_write_wins", _) if of_type.why_no_rules().is_some() => {
                    note(name, fixed())
                }
                ("datatype" | "consistent", _) if shown.contains_key(name) => note(name, fixed()),
                ("consistent", _) if *value != json!(false) => {
                    note(name, "this bucket type lacks this feature: use /types/strict".to_owned());
                }
                ("datatype", _) if *value != json!(false) => {
                    let types = BucketType::choices(TypeProperties::has_entries);
                    note(name, format!("this bucket type lacks this feature: use the type {types}"));
                }
                ("n_val" | "allow_mult" | "last_write_wins", _) => {}
                // Accept `dvv_enabled=false` for last-write-wins buckets. Riak requires it there, and without siblings
                // it has no effect.
                ("dvv_enabled", _) if *value == json!(false) && rules.mode == SiblingMode::LastWriteWins => {}
                ("dvv_enabled", _) => note(name, "is always true".to_owned()),
                ("sloppy", _) => note(name, r#"set "pr":0 and "pw":0 instead"#.to_owned()),
                ("name", _) => note(name, "a bucket cannot be renamed: leave this out".to_owned()),
                _ => match can_ignore(name, value) {
                    Some(true) => {}
                    Some(false) => note(name, "Starling lacks this feature of Riak: leave it out".to_owned()),
                    None => {
                        let known = shown.keys().cloned().collect::<Vec<_>>().join(", ");
                        note(name, format!("there is no such property, only {known}"));
                    }
                },
            }
        }
        if reasons.is_empty() {
            let overwrites = mode == Some(SiblingMode::LastWriteWins);
            Ok(Update { rules: (rules != self.rules).then_some(rules), settings, overwrites })
        } else {
            Err(reasons)
        }
    }

    /// The update that restores the defaults.
    pub fn reset(&self) -> Update {
        let names = all_settings().map(|setting| setting.name()).chain([AnySetting::FEED]);
        let settings = names.map(|name| (name.to_owned(), None)).collect();
        let has_own_rules = self.owner.of_type().why_no_rules().is_none() && self.rules != BucketRules::default();
        Update { rules: has_own_rules.then(BucketRules::default), settings, overwrites: false }
    }

    fn replicas(&self, rules: BucketRules) -> ReplicaCount {
        rules.replicas.map_or(self.most_replicas, |replicas| replicas.min(self.most_replicas))
    }

    /// Parses `n_val`. The cluster's own replication factor gives `None`, so that the bucket follows later changes of
    /// that factor.
    fn n_val(&self, value: &Value) -> Result<Option<ReplicaCount>, String> {
        let count = value.as_u64().and_then(|count| ReplicaCount::try_from(u8::try_from(count).ok()?).ok());
        let most = self.most_replicas;
        let count = count
            .filter(|count| *count <= most)
            .ok_or_else(|| format!("is a number from 1 to {most}, the replicas of the cluster"))?;
        Ok(Some(count).filter(|count| *count < most))
    }

    fn shown_setting(&self, setting: Setting) -> Value {
        let (BucketSettings { r, w, pr, pw, ttl, http, .. }, limits) =
            (self.settings, self.settings.limits_or(self.limits));
        let level = |level: Option<Level>, default| match level.unwrap_or(default) {
            Level::Count(count) => json!(count),
            word @ (Level::One | Level::Quorum | Level::All | Level::Default) => json!(word.to_string()),
        };
        match setting {
            Setting::R => level(r, Level::Quorum),
            Setting::W => level(w, Level::Quorum),
            Setting::Pr => level(pr.or(r), Level::Quorum),
            Setting::Pw => level(pw.or(w), Level::Quorum),
            Setting::Dw => level(http.dw, Level::Default),
            Setting::Rw => level(http.rw, Level::Default),
            Setting::NodeConfirms => level(http.node_confirms, Level::Count(0)),
            Setting::NotfoundOk => json!(http.notfound_ok.unwrap_or(true)),
            Setting::BasicQuorum => json!(http.basic_quorum.unwrap_or(false)),
            Setting::MaxSiblings => json!(limits.siblings),
            Setting::MaxObjectSize => json!(limits.bytes),
            Setting::Ttl => match ttl.map(|ttl| ttl.get()) {
                None => json!("never"),
                Some(ttl) if ttl.subsec_nanos() == 0 => json!(ttl.as_secs()),
                Some(ttl) => json!(ttl.as_secs_f64()),
            },
        }
    }
}

fn all_settings() -> impl Iterator<Item = Setting> {
    Setting::ALL.into_iter().chain(Setting::OF_RIAK)
}

/// The sibling mode from Riak's `allow_mult` and `last_write_wins`. `None` if neither is given.
fn sibling_mode(props: &Map<String, Value>) -> Result<Option<SiblingMode>, (&'static str, &'static str)> {
    let switch = |name| props.get(name).map(|value| value.as_bool().ok_or((name, "is true or false"))).transpose();
    match (switch("allow_mult")?, switch("last_write_wins")?) {
        (Some(true), Some(true)) => {
            Err(("last_write_wins", "cannot be true together with allow_mult: set one of them to false"))
        }
        (Some(false), _) | (None, Some(true)) => Ok(Some(SiblingMode::LastWriteWins)),
        (Some(true), _) | (None, Some(false)) => Ok(Some(SiblingMode::Keep)),
        (None, None) => Ok(None),
    }
}

/// Whether a Riak-only property can safely be ignored when it has this value. Returns `None` if Riak does not have the
/// property either.
fn can_ignore(name: &str, value: &Value) -> Option<bool> {
    match name {
        "small_vclock" | "big_vclock" | "young_vclock" | "old_vclock" | "chash_keyfun" | "linkfun" | "backend"
        | "sync_on_write" | "write_once" | "hll_precision" | "claimant" | "active" | "aae_tree_exclude" => Some(true),
        "precommit" | "postcommit" => Some(*value == json!([])),
        "search" | "search_index" | "repl" | "consistent" | "datatype" => Some(*value == json!(false)),
        _ => None,
    }
}

/// Converts a JSON value to the stored text of a setting. `None` clears the setting.
fn stored_form(setting: Setting, value: &Value, replicas: ReplicaCount) -> Result<Option<String>, String> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let text = match (setting, text.as_str()) {
        _ if value.is_null() => return Ok(None),
        (_, "default") | (Setting::Ttl, "never") | (Setting::Dw | Setting::NodeConfirms, "0") => return Ok(None),
        (Setting::Ttl, _) => parse_lifetime(&text)
            .ok_or("is never, a number of seconds, or a duration such as 30m, from 1ms to 100years")?
            .get()
            .as_millis()
            .to_string(),
        _ => text,
    };
    setting.check(&text).map_err(|invalid| invalid.to_string())?;
    let is_quorum = !matches!(setting, Setting::Ttl | Setting::MaxSiblings | Setting::MaxObjectSize);
    if is_quorum && text.parse().is_ok_and(|count: usize| count > replicas.get()) {
        return Err(format!("cannot be above n_val, which is {replicas}"));
    }
    Ok(Some(text))
}

/// Like [`stored_form`], for the feed. It takes a boolean like Riak's switches, and also the words of the CLI.
fn stored_feed(value: &Value) -> Result<Option<String>, String> {
    match (value, value.as_str()) {
        (Value::Bool(true), _) | (_, Some("on")) => Ok(Some("on".to_owned())),
        (Value::Bool(false) | Value::Null, _) | (_, Some("off" | "default")) => Ok(None),
        _ => Err("is true or false".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(rules: BucketRules, props: Value) -> Result<Update, Reasons> {
        let (settings, limits) = (BucketSettings::default(), ObjectLimits { siblings: 9, bytes: 99 });
        let owner = Owner::Type(BucketType::Default);
        Properties { owner, rules, settings, has_feed: false, most_replicas: ReplicaCount::DEFAULT, limits }
            .update(props.as_object().unwrap())
    }

    #[test]
    fn the_two_switches_give_the_same_mode_whatever_it_was_before() {
        for before in [SiblingMode::Keep, SiblingMode::LastWriteWins] {
            let mode = |props| {
                update(BucketRules { replicas: None, mode: before }, props)
                    .unwrap()
                    .rules
                    .map_or(before, |rules| rules.mode)
            };
            assert_eq!(mode(json!({ "allow_mult": false, "last_write_wins": false })), SiblingMode::LastWriteWins);
            assert_eq!(mode(json!({ "last_write_wins": true, "dvv_enabled": false })), SiblingMode::LastWriteWins);
            assert_eq!(mode(json!({ "allow_mult": true })), SiblingMode::Keep);
            assert_eq!(mode(json!({ "r": 1 })), before);
        }
    }

    #[test]
    fn pr_and_pw_are_stored_if_they_differ_from_what_they_would_follow() {
        let stored = |props| update(BucketRules::default(), props).unwrap().settings;
        let set = |name: &str, text: &str| (name.to_owned(), Some(text.to_owned()));
        assert_eq!(stored(json!({ "r": "quorum", "pr": "quorum", "pw": "quorum" })), Changes::new());
        assert_eq!(stored(json!({ "pr": 0, "pw": 0 })), [set("pr", "0"), set("pw", "0")].into());
        let raised = stored(json!({ "w": "all", "pw": "quorum", "pr": "quorum" }));
        assert_eq!(raised, [set("w", "all"), set("pw", "quorum")].into());
    }

    #[test]
    fn a_quorum_has_to_fit_the_new_number_of_replicas() {
        assert!(update(BucketRules::default(), json!({ "w": 3 })).is_ok());
        let reasons = update(BucketRules::default(), json!({ "w": 3, "n_val": 2 })).unwrap_err();
        assert_eq!(reasons["w"], "cannot be above n_val, which is 2");
    }
}
