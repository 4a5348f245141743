//! The parameters of requests for objects, and the quorums that they result in.

use std::time::Duration;

pub use starling_admin::transaction_json::fields::{TTL_SYNTAX, parse_lifetime, parse_ttl};
use starling_core::index::IndexName;
use starling_core::name::BucketName;
use starling_core::quorum::{Level, Quorum, ReplicaCount};
use starling_core::region::MAX_REGIONS;
use starling_core::settings::BucketSettings;
use starling_core::token::Partition;
use starling_proto::data::Ttl;

use crate::http::error::HttpError;
use crate::http::target::Query;

const KNOWN: &str = "r, pr, w, pw, sloppy, dw, rw, regions, node_confirms, notfound_ok, basic_quorum, timeout, vtag, returnbody, asis and ttl; a put or a delete also takes receipt_only; an update of a counter, a set or a map also takes confirm and extend_ttl";

/// The query parameters of an object request. Every method accepts all of them, because Riak's clients send some that
/// do not apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parameters {
    pub r: Level,
    pub pr: Level,
    pub w: Level,
    pub pw: Level,
    /// None for one region.
    pub regions: Option<u8>,
    dw: Level,
    rw: Level,
    node_confirms: Level,
    notfound_ok: Option<bool>,
    basic_quorum: Option<bool>,
    pub timeout: Option<Duration>,
    pub vtag: Option<String>,
    pub returns_body: bool,
    pub ttl: Ttl,
}

/// The bucket's settings, which supply the parameters that a request omits.
#[derive(Debug, Clone, Copy)]
pub struct Defaults {
    pub settings: BucketSettings,
    pub replicas: ReplicaCount,
}

impl Parameters {
    pub fn of(mut query: Query<'_>, bucket: &BucketName) -> Result<Parameters, HttpError> {
        let mut level = |name| {
            let level =
                query.parsed(name, "one, quorum, all, default, or a number of replicas", |text| text.parse().ok());
            level.map(Option::unwrap_or_default)
        };
        let (r, pr, w, pw) = (level("r")?, level("pr")?, level("w")?, level("pw")?);
        let (dw, rw, node_confirms) = (level("dw")?, level("rw")?, level("node_confirms")?);
        let ttl = query.parsed("ttl", TTL_SYNTAX, parse_ttl)?;
        let mut parameters = Parameters {
            r,
            pr,
            w,
            pw,
            regions: regions(&mut query)?,
            dw,
            rw,
            node_confirms,
            notfound_ok: query.switch("notfound_ok")?,
            basic_quorum: query.switch("basic_quorum")?,
            timeout: timeout(&mut query)?,
            vtag: query.parsed("vtag", "the tag of a sibling", |text| Some(text.to_owned()))?,
            returns_body: query.switch("returnbody")?.unwrap_or(false),
            ttl: ttl.unwrap_or(Ttl::BucketDefault),
        };
        if query.switch("sloppy")? == Some(true) {
            parameters.make_sloppy(bucket)?;
        }
        // Accept and ignore these two: every write gets its own dot, and the context of a deleted key is always sent.
        query.switch("asis")?;
        query.switch("deletedvclock")?;
        // Accept and ignore `sync_on_write`: every acknowledged copy is synced anyway.
        let is_sync_mode = |text: &str| matches!(text, "default" | "backend" | "one" | "all").then_some(());
        query.parsed("sync_on_write", "default, backend, one or all", is_sync_mode)?;
        query.finish(KNOWN)?;
        Ok(parameters)
    }

    fn make_sloppy(&mut self, bucket: &BucketName) -> Result<(), HttpError> {
        if bucket.properties().uses_paxos() {
            let message = "a key of this bucket type always needs a majority of its primaries: leave sloppy=true out";
            return Err(HttpError::invalid(message));
        }
        for (name, level) in [("pr", &mut self.pr), ("pw", &mut self.pw)] {
            if ![Level::Default, Level::SLOPPY].contains(level) {
                let message = format!("sloppy=true means pr=0 and pw=0, so it cannot be combined with {name}={level}");
                return Err(HttpError::invalid(format!("{message}: leave one out")));
            }
            *level = Level::SLOPPY;
        }
        Ok(())
    }

    /// Applies `rw`, which is the default for both `r` and `w` of a delete.
    pub fn of_delete(self, bucket: Defaults) -> Parameters {
        let rw = bucket.or_setting(self.rw, bucket.settings.http.rw);
        let or_rw = |level| if level == Level::Default { rw } else { level };
        Parameters { r: or_rw(self.r), w: or_rw(self.w), ..self }
    }

    /// `r`, raised to `node_confirms`.
    pub fn read_level(&self, bucket: Defaults) -> Result<Level, HttpError> {
        let confirms = bucket.or_setting(self.node_confirms, bucket.settings.http.node_confirms);
        bucket.raise(bucket.settings.r_for(self.r, bucket.replicas), [("node_confirms", confirms)])
    }

    /// `w`, raised to `dw` and `node_confirms`. As in Riak, a request's own `w` overrides the bucket's `dw`.
    fn write_level(&self, bucket: Defaults) -> Result<Level, HttpError> {
        let dw = bucket.or_setting(self.dw, bucket.settings.http.dw.filter(|_| self.w == Level::Default));
        let confirms = bucket.or_setting(self.node_confirms, bucket.settings.http.node_confirms);
        bucket.raise(bucket.settings.w_for(self.w, bucket.replicas), [("dw", dw), ("node_confirms", confirms)])
    }

    /// The `r` and the `w` of a write. Both are validated, even if the write will not read.
    pub fn levels_of_write(&self, bucket: Defaults) -> Result<(Level, Level), HttpError> {
        let (r, w) = (self.read_level(bucket)?, self.write_level(bucket)?);
        let possible = Quorum::of_read(r, self.pr, bucket.replicas).and(Quorum::of_write(w, self.pw, bucket.replicas));
        possible.map(|_| (r, w)).map_err(HttpError::invalid)
    }

    /// The `pr` of a read inside a write. The read is sloppy if the write is, so that it needs no more primaries.
    pub fn pr_of_write(&self, bucket: Defaults) -> Level {
        if self.pr == Level::Default { bucket.settings.pr_of_write(self.pw) } else { self.pr }
    }

    /// Whether a write names a `pr` that the coordinator's own read before the write would not use.
    pub fn has_own_pr(&self) -> bool {
        self.pr != Level::Default && [self.pr, self.pw] != [Level::SLOPPY; 2]
    }

    /// With `notfound_ok=false`, a read that found nothing is repeated with a larger quorum. Returns its `r` and `pr`, or
    /// `None` if the first answer is final. It needs no more primaries than the first read, so that it also succeeds while
    /// a primary is down.
    pub fn second_read_levels(&self, r: Level, bucket: Defaults) -> Option<(Level, Level)> {
        let http = bucket.settings.http;
        let level = if self.basic_quorum.or(http.basic_quorum) == Some(true) { Level::Quorum } else { Level::All };
        let is_repeated = self.notfound_ok.or(http.notfound_ok) == Some(false) && bucket.count(level) > bucket.count(r);
        let pr = match (bucket.settings.pr_for(self.pr, bucket.replicas), r) {
            (Level::Default, Level::Default) => Level::Quorum,
            (Level::Default, level) | (level, _) => level,
        };
        is_repeated.then_some((level, pr))
    }
}

impl Defaults {
    /// `r`, or a majority if that is more.
    pub fn at_least_majority(self, r: Level) -> Level {
        if self.count(r) < self.count(Level::Quorum) { Level::Quorum } else { r }
    }

    fn or_setting(self, asked: Level, setting: Option<Level>) -> Level {
        if asked == Level::Default { setting.unwrap_or_default().within(self.replicas) } else { asked }
    }

    fn raise<const N: usize>(self, mut level: Level, floors: [(&str, Level); N]) -> Result<Level, HttpError> {
        for (name, floor) in floors.into_iter().filter(|(_, floor)| *floor != Level::Default) {
            if self.count(floor) > self.replicas.get() {
                let replicas = self.replicas;
                return Err(HttpError::invalid(format!(
                    "{name}={floor} cannot be met: keys of this bucket have {replicas} replicas"
                )));
            }
            // Leave a level of 0 as it is, so that the coordinator refuses it.
            if self.count(floor) > self.count(level) && level != Level::Count(0) {
                level = floor;
            }
        }
        Ok(level)
    }

    fn count(self, level: Level) -> usize {
        match level {
            Level::Count(count) => count.into(),
            Level::One => 1,
            Level::Quorum | Level::Default => self.replicas.majority().into(),
            Level::All => self.replicas.get(),
        }
    }
}

fn regions(query: &mut Query<'_>) -> Result<Option<u8>, HttpError> {
    let regions = query.parsed("regions", "a number of regions from 1 to 5", |text| {
        text.parse::<u8>().ok().filter(|regions| (1..=MAX_REGIONS).contains(&usize::from(*regions)))
    })?;
    Ok(regions.filter(|regions| *regions > 1))
}

pub fn timeout(query: &mut Query<'_>) -> Result<Option<Duration>, HttpError> {
    let millis = query.parsed("timeout", "a number of milliseconds from 1 to 4294967295", |text| {
        text.parse::<u32>().ok().filter(|millis| *millis > 0)
    })?;
    Ok(millis.map(|millis| Duration::from_millis(millis.into())))
}

/// How long the node may hold its answer back, up to `longest`.
pub fn wait(query: &mut Query<'_>, longest: Duration) -> Result<Option<Duration>, HttpError> {
    let expected = format!("a number of milliseconds from 0 to {}", longest.as_millis());
    query.parsed("wait", &expected, |text| text.parse().ok().map(Duration::from_millis).filter(|wait| *wait <= longest))
}

/// The most entries in a page, up to `most`.
pub fn limit(query: &mut Query<'_>, most: usize) -> Result<Option<usize>, HttpError> {
    let is_possible = |limit: &usize| (1..=most).contains(limit);
    query.parsed("limit", &format!("a number from 1 to {most}"), |text| text.parse().ok().filter(is_possible))
}

/// Whether a list, a scan, a range or a query takes a page that may lack acknowledged writes.
pub fn allow_incomplete(query: &mut Query<'_>) -> Result<bool, HttpError> {
    Ok(query.switch("allow_incomplete")? == Some(true))
}

/// A boolean, without the spellings of Riak's clients that [`Query::switch`] accepts.
pub fn flag(query: &mut Query<'_>, name: &str) -> Result<Option<bool>, HttpError> {
    query.parsed(name, "true or false", |text| text.parse().ok())
}

pub fn partition(query: &mut Query<'_>, name: &str) -> Result<Option<Partition>, HttpError> {
    query.parsed(name, "the number of a partition", |text| text.parse().ok().map(Partition))
}

pub fn index_name(query: &mut Query<'_>, name: &str) -> Result<IndexName, HttpError> {
    String::from_utf8_lossy(&query.required(name)?).parse::<IndexName>().map_err(HttpError::invalid)
}

#[cfg(test)]
mod tests {
    use starling_core::settings::HttpDefaults;

    use super::*;

    fn parameters(query: &str) -> Parameters {
        Parameters::of(Query::of(&format!("/?{query}").parse().unwrap()), &"b".parse().unwrap()).unwrap()
    }

    fn bucket(http: HttpDefaults) -> Defaults {
        Defaults { settings: BucketSettings { http, ..BucketSettings::default() }, replicas: ReplicaCount::DEFAULT }
    }

    #[test]
    fn dw_and_node_confirms_raise_a_quorum_and_never_lower_it() {
        let plain = bucket(HttpDefaults::default());
        let w = |query| parameters(query).write_level(plain).ok();
        assert_eq!(w("dw=all"), Some(Level::All));
        assert_eq!(w("w=1&node_confirms=2"), Some(Level::Count(2)));
        assert_eq!(w("dw=1&node_confirms=0"), Some(Level::Default));
        assert_eq!(w("dw=4"), None);
        assert_eq!(parameters("r=1&node_confirms=3").read_level(plain).unwrap(), Level::Count(3));
    }

    #[test]
    fn the_w_of_a_request_overrides_the_dw_of_its_bucket() {
        let durable = bucket(HttpDefaults { dw: Some(Level::All), ..HttpDefaults::default() });
        assert_eq!(parameters("").write_level(durable).unwrap(), Level::All);
        assert_eq!(parameters("w=1").write_level(durable).unwrap(), Level::Count(1));
    }

    #[test]
    fn rw_stands_for_the_quorums_that_a_delete_does_not_name() {
        let delete = parameters("rw=1&w=all").of_delete(bucket(HttpDefaults::default()));
        assert_eq!((delete.r, delete.w), (Level::Count(1), Level::All));
        let delete = parameters("").of_delete(bucket(HttpDefaults { rw: Some(Level::One), ..HttpDefaults::default() }));
        assert_eq!((delete.r, delete.w), (Level::One, Level::One));
    }

    #[test]
    fn without_notfound_ok_further_replicas_are_asked() {
        let second = |query, r| parameters(query).second_read_levels(r, bucket(HttpDefaults::default()));
        assert_eq!(second("", Level::One), None);
        assert_eq!(second("notfound_ok=false", Level::Default), Some((Level::All, Level::Quorum)));
        assert_eq!(second("notfound_ok=false&sloppy=true", Level::Default), Some((Level::All, Level::SLOPPY)));
        assert_eq!(second("notfound_ok=false&basic_quorum=true", Level::One), Some((Level::Quorum, Level::One)));
        assert_eq!(second("notfound_ok=false&basic_quorum=true", Level::Default), None);
    }

    #[test]
    fn the_read_inside_a_write_is_sloppy_if_the_write_is_and_names_no_pr() {
        let plain = bucket(HttpDefaults::default());
        let sloppy = Defaults { settings: BucketSettings { pw: Some(Level::SLOPPY), ..plain.settings }, ..plain };
        let pr = |query, bucket| parameters(query).pr_of_write(bucket);
        assert_eq!([pr("sloppy=true", plain), pr("pw=0", plain), pr("", sloppy)], [Level::SLOPPY; 3]);
        assert_eq!([pr("", plain), pr("pw=quorum", sloppy)], [Level::Default; 2]);
        assert_eq!(pr("pw=0&pr=all", plain), Level::All);
    }

    #[test]
    fn regions_are_a_number_from_one_to_five_and_one_needs_no_option() {
        let parsed = |text: &str| regions(&mut Query::of(&format!("/?regions={text}").parse().unwrap())).ok();
        assert_eq!(["1", "2", "5"].map(parsed), [Some(None), Some(Some(2)), Some(Some(5))]);
        assert_eq!(["0", "6", "all"].map(parsed), [None; 3]);
    }

    #[test]
    fn a_ttl_is_seconds_or_a_duration() {
        let millis = |text| parse_lifetime(text).map(|lifetime| lifetime.get().as_millis());
        assert_eq!(["90", "0.25", "30m"].map(millis), [Some(90_000), Some(250), Some(1_800_000)]);
        assert_eq!(["0", "-1", "NaN", "inf", "1e300", "101years", ""].map(millis), [None; 7]);
        assert_eq!(millis("30M"), None, "minutes or months");
        assert_eq!(millis("18446744073709551615s1000000000ns"), None);
    }
}
