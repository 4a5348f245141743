//! Reads the values of settings, and collects what is wrong with them.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use starling_core::duration_text::{DurationText, InvalidDuration};
use starling_gossip::Address;
use tracing_subscriber::EnvFilter;

use super::{Config, Mistake, Settings, Source, TlsMode};
use crate::runtime::memory::{AMPLE_LIMIT, MIN_LIMIT, MemoryBudgets, limit};

const A_DURATION: &str = "a duration such as 500ms";

pub(super) struct Reader<'a> {
    pub settings: &'a Settings,
    pub mistakes: Vec<Mistake>,
}

impl Reader<'_> {
    pub fn text(&mut self, key: &str) -> Option<String> {
        self.settings.get(key).map(|(value, _)| value.to_owned())
    }

    pub fn checked<T: FromStr<Err: fmt::Display>>(&mut self, key: &'static str) -> Option<T> {
        let Some((value, _)) = self.settings.get(key) else {
            self.note(key, "is missing; every node needs one".to_owned());
            return None;
        };
        value.parse().map_err(|error: T::Err| self.note(key, error.to_string())).ok()
    }

    pub fn value<T: FromStr>(&mut self, key: &'static str, expected: &str) -> Option<T> {
        let (value, _) = self.settings.get(key)?;
        let parsed = value.parse().ok();
        if parsed.is_none() {
            self.note(key, format!("`{value}` is not {expected}"));
        }
        parsed
    }

    pub fn unless_off<T: FromStr>(&mut self, key: &'static str, expected: &str) -> Option<T> {
        self.settings.get(key).filter(|(value, _)| *value != "off")?;
        self.value(key, expected)
    }

    /// A number from 0 to 1.
    pub fn share(&mut self, key: &'static str) -> f64 {
        let share = self.value(key, "a number from 0 to 1").unwrap_or(0.0);
        if !(0.0..=1.0).contains(&share) {
            self.note(key, "must be from 0 to 1".to_owned());
        }
        share
    }

    pub fn count(&mut self, key: &'static str) -> usize {
        let count = self.value::<usize>(key, "a number").unwrap_or(1);
        if count == 0 {
            self.note(key, "must be at least 1".to_owned());
        }
        count
    }

    /// A number for which memory is reserved in advance.
    pub fn bounded(&mut self, key: &'static str, most: usize) -> usize {
        let count = self.count(key);
        if count > most {
            self.note(key, format!("must be at most {most}"));
        }
        count
    }

    /// None for `auto`.
    pub fn bounded_or_auto(&mut self, key: &'static str, most: usize) -> Option<usize> {
        let (value, _) = self.settings.get(key).filter(|(value, _)| *value != "auto")?;
        let count = value.parse().ok().filter(|count| (1..=most).contains(count));
        if count.is_none() {
            self.note(key, format!("`{value}` is neither `auto` nor a number from 1 to {most}"));
        }
        count
    }

    pub fn is_auto(&self, key: &str) -> bool {
        self.settings.get(key).is_some_and(|(value, _)| value == "auto")
    }

    pub fn size_or(&mut self, key: &'static str, automatic: usize) -> u64 {
        if self.is_auto(key) { automatic as u64 } else { self.size(key) }
    }

    pub fn memory(&mut self) -> MemoryBudgets {
        if self.is_auto("memory_limit") {
            return MemoryBudgets::of(limit::of_this_process().unwrap_or(AMPLE_LIMIT));
        }
        let memory = MemoryBudgets::of(self.size("memory_limit"));
        if memory.limit < MIN_LIMIT && !self.is_noted("memory_limit") {
            self.note("memory_limit", format!("must be at least {}", bytesize::ByteSize(MIN_LIMIT)));
        }
        memory
    }

    /// A limit in bytes per second. `auto` limits nothing.
    pub fn rate(&mut self, key: &'static str) -> u64 {
        let rate = if self.is_auto(key) { u64::MAX } else { self.size(key) };
        if rate == 0 && !self.is_noted(key) {
            self.note(key, "must be at least 1 byte a second".to_owned());
        }
        rate
    }

    /// A length with an upper limit, and the reason for that limit.
    pub fn length(&mut self, key: &'static str, most: usize, why: &str) -> usize {
        let size = self.size(key);
        if size > most as u64 {
            self.note(key, format!("must be at most {}: {why}", bytesize::ByteSize(most as u64)));
        } else if size == 0 && !self.is_noted(key) {
            self.note(key, "must be at least 1 byte".to_owned());
        }
        usize_of(size)
    }

    pub fn words(&mut self, key: &'static str) -> String {
        let text = self.text(key).unwrap_or_default();
        if text.trim().is_empty() {
            self.note(key, "must not be empty".to_owned());
        }
        text
    }

    pub fn filter(&mut self, key: &'static str) -> String {
        let text = self.text(key).unwrap_or_default();
        if let Err(error) = text.parse::<EnvFilter>() {
            self.note(key, format!("`{text}` is not a log filter: {error}"));
        }
        text
    }

    pub fn size(&mut self, key: &'static str) -> u64 {
        self.value::<bytesize::ByteSize>(key, "a size such as 64MiB").map_or(0, |size| size.as_u64())
    }

    pub fn any_duration(&mut self, key: &'static str) -> Duration {
        self.parse_duration(key, A_DURATION).unwrap_or(Duration::from_secs(1))
    }

    pub fn duration_unless_off(&mut self, key: &'static str) -> Option<Duration> {
        self.settings.get(key).filter(|(value, _)| *value != "off")?;
        self.parse_duration(key, &format!("{A_DURATION}, or `off`"))
    }

    pub fn duration(&mut self, key: &'static str) -> Duration {
        let duration = self.any_duration(key);
        if duration.is_zero() {
            self.note(key, "must be above 0".to_owned());
        }
        duration
    }

    pub fn duration_in(&mut self, key: &'static str, allowed: RangeInclusive<Duration>) -> Duration {
        let (least, most) = allowed.into_inner();
        let duration = self.parse_duration(key, A_DURATION).unwrap_or(least);
        if duration < least {
            self.note(key, format!("must be at least {}", humantime::format_duration(least)));
        } else if duration > most {
            self.note(key, format!("must be at most {}", humantime::format_duration(most)));
        }
        duration
    }

    pub fn one_of(&mut self, key: &'static str, words: &[&str]) -> Option<usize> {
        let (value, _) = self.settings.get(key)?;
        let found = words.iter().position(|word| *word == value);
        if found.is_none() {
            self.note(key, format!("`{value}` is none of {}", words.join(", ")));
        }
        found
    }

    pub fn address(&mut self, key: &'static str) -> Option<String> {
        let (value, _) = self.settings.get(key)?;
        if value.parse::<Address>().is_err() {
            self.note(key, format!("`{value}` is not an address of the form host:port"));
        }
        Some(value.to_owned())
    }

    pub fn addresses(&mut self, key: &'static str) -> Vec<String> {
        let text = self.text(key).unwrap_or_default();
        let addresses: Vec<String> =
            text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect();
        for wrong in addresses.iter().filter(|address| address.parse::<Address>().is_err()) {
            let parts: Vec<&str> = wrong.split_whitespace().collect();
            self.note(
                key,
                match parts[..] {
                    [_, _, ..] => {
                        format!("`{wrong}` contains spaces; separate addresses with commas: `{}`", parts.join(","))
                    }
                    _ => format!("`{wrong}` is not an address of the form host:port"),
                },
            );
        }
        addresses
    }

    /// Checks settings against each other.
    pub fn check(&mut self, config: &Config) {
        let readable = !self.is_noted("replica_timeout") && !self.is_noted("request_timeout");
        if readable && config.replica_timeout > config.request_timeout {
            self.note("replica_timeout", "is longer than request_timeout, so it would never take effect".to_owned());
        }
        let readable = !self.is_noted("max_value_size") && !self.is_noted("max_request_bytes");
        if readable && config.intake.value as u64 > config.max_request_bytes {
            self.note("max_request_bytes", "is below max_value_size: values that long are never taken".to_owned());
        }
        if config.chaos && config.security.mode != TlsMode::Off {
            self.note("chaos", "is refused where TLS is on: run experiments on an open cluster".to_owned());
        }
        if config.chaos_round_trip.is_some() && !config.chaos {
            self.note("chaos_round_trip", "needs `chaos`".to_owned());
        }
        let unspecified = config.listen.ip().is_unspecified();
        let derived = self.settings.get("advertise").is_none_or(|(_, source)| *source == Source::Default);
        if unspecified && derived {
            self.note("advertise", format!("is needed when listening on {}: others cannot dial that", config.listen));
        }
        let lacks_tls_by_default = config.security.is_automatic && config.security.mode == TlsMode::Off;
        if lacks_tls_by_default && let Some(address) = config.exposed_address() {
            let what = format!(
                "no certificates are set, so everybody who reaches {address} could read, change and delete all data. \
                 Set `certs_dir` (docs/guide/security.md). On a trusted network, set `tls = \"off\"` or STARLING_TLS=off"
            );
            self.note("tls", what);
        }
    }

    fn parse_duration(&mut self, key: &'static str, expected: &str) -> Option<Duration> {
        let (value, _) = self.settings.get(key)?;
        let what = match value.parse::<DurationText>() {
            Ok(duration) => return Some(duration.into()),
            Err(InvalidDuration::Syntax) => format!("`{value}` is not {expected}"),
            Err(ambiguous @ InvalidDuration::MinutesOrMonths) => ambiguous.to_string(),
        };
        self.note(key, what);
        None
    }

    fn is_noted(&self, key: &str) -> bool {
        self.mistakes.iter().any(|mistake| mistake.key == key)
    }

    pub fn note(&mut self, key: &str, what: String) {
        let from = self.settings.get(key).map_or(Source::Default, |(_, source)| source.clone());
        self.mistakes.push(Mistake { key: key.to_owned(), from, what });
    }
}

pub(super) fn usize_of(size: u64) -> usize {
    usize::try_from(size).unwrap_or(usize::MAX)
}
