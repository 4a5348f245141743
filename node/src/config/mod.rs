//! Configuration in two steps: the text of all [`Settings`], and the checked [`Config`].
//!
//! A flag overrides an environment variable `STARLING_…`, and that overrides the TOML file. All mistakes are reported
//! at once.

mod file;
mod http;
mod keys;
mod name_map;
mod reader;
mod security;
mod settings;
mod traces;
mod variables;

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

pub use http::Http;
pub use keys::{KEYS, Key};
pub use name_map::{NameMap, UnmappedSubject};
pub use security::{Oidc, SecurityConfig, TlsMode, TokenType};
pub use settings::{Settings, Source};
use starling_core::coordinate::{MAX_OBJECT_BYTES, ObjectLimits};
use starling_core::metadata::MAX_METADATA_BYTES;
use starling_core::name::{MAX_KEY_BYTES, NodeName, Zone};
use starling_proto::connection::MAX_REQUESTS;
use starling_proto::zone_delays::ZoneDelays;
#[cfg(feature = "rocksdb")]
use starling_storage::RocksOptions;
use starling_storage::StoreLimits;
use starling_storage::store::Retention;

use self::reader::Reader;
#[cfg(feature = "rocksdb")]
use self::reader::usize_of;
pub use self::traces::{Collector, ExportOptions, PAIRS, Tracing, parse_pairs};
use crate::runtime::memory::MemoryBudgets;

/// The upper limit of `max_value_size`: a put is one message, which also carries other fields.
const MAX_VALUE_BYTES: usize = 16 << 20;
/// The smallest disk reserve that a node chooses by itself, in bytes.
pub const MIN_RESERVE: u64 = 256 << 20;
/// The smallest change log that a node chooses by itself, in bytes.
const MIN_AUTOMATIC_LOG: usize = 1 << 30;
/// The upper limit of numbers for which memory is reserved in advance.
const MAX_RESERVED: usize = 1_000_000;
const MAX_THREADS: usize = 1024;

/// A validated configuration. The rest of the node never sees [`Settings`].
#[derive(Debug, Clone)]
pub struct Config {
    pub name: NodeName,
    pub zone: Zone,
    pub data_dir: PathBuf,
    /// TCP for requests and UDP for gossip, on the same port.
    pub listen: SocketAddr,
    /// `host:port` at which others reach this node.
    pub advertise: String,
    /// `host:port` of the first nodes to gossip with.
    pub seeds: Vec<String>,
    /// Nodes with another cluster name ignore this node's gossip.
    pub cluster_name: String,
    /// None if HTTP is turned off.
    pub http: Option<Http>,
    pub security: SecurityConfig,
    pub log: Log,
    /// Requests that take this long are logged.
    pub slow_request: Option<Duration>,
    pub tracing: Tracing,
    pub request_timeout: Duration,
    pub replica_timeout: Duration,
    pub retry_receipts: bool,
    pub allow_downgrade: bool,
    pub encrypted_and_backed_up: bool,
    pub max_clock_drift: Duration,
    /// The rate limit of background transfers, in bytes per second; `u64::MAX` for `auto`.
    pub handoff_rate: u64,
    /// Background work slows down while more than 1 % of the local reads and writes take longer than this.
    pub background_latency: Duration,
    pub anti_entropy_interval: Duration,
    pub scrub_interval: Duration,
    /// How long a member has to be down before a node with its name and a new directory replaces it. Zero replaces it
    /// at once.
    pub replace_disk_after: Duration,
    /// How long a node behind a load balancer keeps serving after it was asked to stop.
    pub shutdown_delay: Duration,
    /// The minimum age of a tombstone before tombstone GC starts a round for it (R11).
    pub reap_after: Duration,
    /// How long a value has to be expired, by this node's clock, before the node agrees to remove it (R12).
    pub expiry_margin: Duration,
    /// How long the outcome of a named transaction is kept, if this node coordinates the transaction.
    pub transaction_name_ttl: Duration,
    /// How much of the change log is kept for the consumers of feeds.
    pub feed_retention: Retention,
    /// The budgets that are derived from `memory_limit`. Where a budget has its own setting, use the field of that
    /// setting instead.
    pub memory: MemoryBudgets,
    /// The number of requests that are coordinated at once. Further requests are refused as overload.
    pub max_requests: usize,
    /// The total size of the values in these requests.
    pub max_request_bytes: u64,
    pub max_connections: usize,
    /// At most `max_connections`; fewer if the process may not open enough files.
    pub accepted_connections: usize,
    pub intake: IntakeLimits,
    pub store: StoreLimits,
    /// The node chooses `store.disk_reserve` by the size of its disk.
    pub has_automatic_reserve: bool,
    /// Whether faults can be injected.
    pub chaos: bool,
    pub chaos_round_trip: Option<ZoneDelays>,
    /// The number of threads that serve requests. None if the node derives it from the number of CPUs.
    pub threads: Option<usize>,
    /// Whether the memory limit is tight. Background work then uses smaller batches.
    pub has_little_memory: bool,
    #[cfg(feature = "rocksdb")]
    pub rocks: RocksOptions,
}

/// The limits of clients' writes, in bytes. Only the node that receives a write checks them (R14).
#[derive(Debug, Clone, Copy)]
pub struct IntakeLimits {
    pub key: usize,
    pub value: usize,
}

#[derive(Debug, Clone)]
pub struct Log {
    pub json: bool,
    /// In the syntax of `tracing_subscriber::EnvFilter`.
    pub filter: String,
}

/// Something wrong with one setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    pub key: String,
    pub from: Source,
    pub what: String,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.from {
            // The operator did not set it.
            Source::Default => write!(f, "{}: {}", self.key, self.what),
            from => write!(f, "{} ({from}): {}", self.key, self.what),
        }
    }
}

/// Everything that is wrong with a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Mistakes(pub Vec<Mistake>);

impl fmt::Display for Mistakes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.0.len();
        write!(f, "{count} mistake{} in the configuration:", if count == 1 { "" } else { "s" })?;
        self.0.iter().try_for_each(|mistake| write!(f, "\n  {mistake}"))
    }
}

impl Config {
    /// # Errors
    /// All mistakes at once.
    pub fn from_settings(settings: &Settings) -> Result<Config, Mistakes> {
        if settings.is_incomplete {
            // Stop here, because a setting that seems to be missing may be in the unreadable file.
            return Err(Mistakes(settings.mistakes.clone()));
        }
        let mut read = Reader { settings, mistakes: settings.mistakes.clone() };
        let listen: Option<SocketAddr> = read.value("listen", "an address such as 127.0.0.1:7401");
        let name: Option<NodeName> = read.checked("name");
        let memory = read.memory();
        let max_connections = read.bounded_or_auto("max_connections", MAX_RESERVED).unwrap_or(memory.connections);
        let has_automatic_reserve = read.is_auto("disk_reserve");
        let disk_reserve = if has_automatic_reserve { MIN_RESERVE } else { read.size("disk_reserve") };
        #[cfg(feature = "rocksdb")]
        let write_buffer = read.size_or("write_buffer", memory.write_buffer);
        let mut config = Config {
            data_dir: read.text("data_dir").unwrap_or_default().into(),
            zone: read.checked("zone").unwrap_or_else(placeholder),
            advertise: listen.and_then(|_| read.address("advertise")).unwrap_or_default(),
            seeds: read.addresses("seeds"),
            cluster_name: read.words("cluster_name"),
            log: Log { json: read.one_of("log_format", &["human", "json"]) == Some(1), filter: read.filter("log") },
            http: read.http(memory.http_connections),
            slow_request: read.duration_unless_off("slow_request"),
            tracing: read.tracing(),
            request_timeout: read.duration("request_timeout"),
            replica_timeout: read.duration("replica_timeout"),
            retry_receipts: read.one_of("retry_receipts", &["on", "off"]) == Some(0),
            allow_downgrade: read.one_of("allow_downgrade", &["on", "off"]) == Some(0),
            encrypted_and_backed_up: read.one_of("encrypted_and_backed_up", &["on", "off"]) == Some(0),
            max_clock_drift: read.duration("max_clock_drift"),
            handoff_rate: read.rate("handoff_rate"),
            background_latency: read.duration("background_latency"),
            anti_entropy_interval: read.duration("anti_entropy_interval"),
            scrub_interval: read.duration("scrub_interval"),
            replace_disk_after: read.any_duration("replace_disk_after"),
            shutdown_delay: read.duration_in("shutdown_delay", Duration::ZERO..=Duration::from_secs(300)),
            reap_after: read.duration("reap_after"),
            expiry_margin: read.duration("expiry_margin"),
            transaction_name_ttl: read
                .duration_in("transaction_name_ttl", Duration::from_secs(10)..=Duration::from_secs(24 * 60 * 60)),
            feed_retention: Retention {
                age: read.duration("feed_retention"),
                bytes: read.size_or("feed_log_size", MIN_AUTOMATIC_LOG),
            },
            memory,
            max_requests: read.bounded("max_requests", MAX_REQUESTS),
            max_request_bytes: read.size_or("max_request_bytes", memory.requests),
            max_connections,
            accepted_connections: max_connections,
            intake: IntakeLimits {
                key: read.length("max_key_size", MAX_KEY_BYTES, "no key can be longer"),
                value: read.length("max_value_size", MAX_VALUE_BYTES, "a put is one message"),
            },
            store: StoreLimits {
                object: ObjectLimits {
                    siblings: read.count("max_siblings"),
                    bytes: read.length(
                        "max_object_size",
                        MAX_OBJECT_BYTES,
                        "a merge of several replicas' siblings has to fit a message",
                    ),
                },
                hints_per_target: read.count("max_hints_per_node") as u64,
                queue: read.bounded("write_queue", MAX_RESERVED),
                disk_reserve,
                weighs_records: memory.is_tight,
                // A hash has 8 bytes, so the hashes may use a quarter as much memory as the requests in flight.
                request_hashes: memory.requests / 32,
                ..StoreLimits::default()
            },
            has_automatic_reserve,
            chaos: read.one_of("chaos", &["false", "true"]) == Some(1),
            chaos_round_trip: read.unless_off("chaos_round_trip", "one or three round trips of up to 200ms"),
            threads: read.bounded_or_auto("threads", MAX_THREADS),
            has_little_memory: memory.is_tight,
            #[cfg(feature = "rocksdb")]
            rocks: RocksOptions {
                block_cache: usize_of(read.size_or("block_cache", memory.block_cache)),
                write_buffer: usize_of(write_buffer),
                min_free: room_for_tables(disk_reserve, write_buffer),
                saves_memory: memory.is_tight,
            },
            security: read.security(name.as_ref()),
            name: name.unwrap_or_else(placeholder),
            listen: listen.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 0))),
        };
        if read.is_auto("max_request_bytes") {
            let longest_put = config.intake.value.saturating_add(MAX_METADATA_BYTES);
            config.max_request_bytes = config.max_request_bytes.max(longest_put as u64);
        }
        read.check(&config);
        if read.mistakes.is_empty() { Ok(config) } else { Err(Mistakes(read.mistakes)) }
    }

    /// A non-loopback address at which the node listens, if there is one.
    pub fn exposed_address(&self) -> Option<SocketAddr> {
        let http = self.http.as_ref().map(|http| http.listen);
        [self.listen].into_iter().chain(http).find(|address| !address.ip().to_canonical().is_loopback())
    }
}

/// The part of the disk reserve that is kept for full memtables, which RocksDB still has to flush to SST files.
#[cfg(feature = "rocksdb")]
pub fn room_for_tables(disk_reserve: u64, write_buffer: u64) -> u64 {
    (disk_reserve / 4).min(write_buffer.saturating_mul(2))
}

/// Stands in for an invalid value. A configuration with a placeholder is never returned.
fn placeholder<T: FromStr<Err: fmt::Debug>>() -> T {
    "placeholder".parse().expect("a valid name")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        let flags = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Settings::collect(None, std::iter::empty(), flags)
    }

    #[test]
    fn a_name_and_the_defaults_are_a_valid_configuration() {
        let config = Config::from_settings(&settings(&[("name", "n1")])).unwrap();
        assert_eq!(config.advertise, "127.0.0.1:7401");
        assert_eq!(config.data_dir, PathBuf::from("starling-data/n1"));
        assert_eq!(config.handoff_rate, u64::MAX);
    }

    #[test]
    fn all_mistakes_are_reported_at_once() {
        let wrong = settings(&[
            ("zone", "Zürich"),
            ("listen", "here"),
            ("seeds", "a:1,b"),
            ("request_timeout", "soon"),
            ("max_siblings", "0"),
            ("zonne", "a"),
            ("handoff_rate", "0"),
            ("max_requests", "99999999999"),
            ("max_object_size", "1GiB"),
            ("log", "=loud="),
        ]);
        let Mistakes(mistakes) = Config::from_settings(&wrong).unwrap_err();
        let keys: Vec<&str> = mistakes.iter().map(|mistake| mistake.key.as_str()).collect();
        let expected = [
            "zonne",
            "listen",
            "name",
            "zone",
            "seeds",
            "log",
            "request_timeout",
            "handoff_rate",
            "max_requests",
            "max_siblings",
            "max_object_size",
        ];
        assert_eq!(keys, expected);
    }

    #[test]
    fn the_disk_reserve_is_a_size_or_left_to_the_node() {
        let reserve = |value| {
            let config = Config::from_settings(&settings(&[("name", "n1"), ("disk_reserve", value)]));
            config.map(|config| (config.has_automatic_reserve, config.store.disk_reserve))
        };
        assert_eq!(reserve("auto"), Ok((true, MIN_RESERVE)));
        assert_eq!(reserve("10MiB"), Ok((false, 10 << 20)));
        assert!(reserve("automatic").is_err());
    }

    #[test]
    fn budgets_follow_the_memory_limit_unless_they_are_set() {
        let small = [("name", "n1"), ("memory_limit", "256MiB"), ("max_connections", "7")];
        let config = Config::from_settings(&settings(&small)).unwrap();
        assert_eq!((config.max_request_bytes, config.max_connections), (16 << 20, 7));
        assert_eq!(config.http.unwrap().max_connections, 512);
        let long_values = settings(&[("name", "n1"), ("memory_limit", "256MiB"), ("max_value_size", "16MiB")]);
        assert_eq!(Config::from_settings(&long_values).unwrap().max_request_bytes, (16 << 20) + (8 << 10));
        let Mistakes(mistakes) =
            Config::from_settings(&settings(&[("name", "n1"), ("memory_limit", "256")])).unwrap_err();
        assert_eq!(mistakes[0].to_string(), "memory_limit (--memory-limit): must be at least 256.0 MiB");
    }

    #[test]
    fn the_threads_are_a_number_or_left_to_the_node() {
        let threads =
            |value| Config::from_settings(&settings(&[("name", "n1"), ("threads", value)])).map(|c| c.threads).ok();
        assert_eq!(["auto", "3", "0", "1025", "many"].map(threads), [Some(None), Some(Some(3)), None, None, None]);
    }

    #[test]
    fn the_ttl_of_transaction_names_is_between_ten_seconds_and_a_day() {
        let ttl = |value| {
            let config = Config::from_settings(&settings(&[("name", "n1"), ("transaction_name_ttl", value)]));
            config.map(|config| config.transaction_name_ttl.as_secs()).map_err(|mistakes| mistakes.0.len())
        };
        assert_eq!(["10s", "24h", "9s", "25h", "long"].map(ttl), [Ok(10), Ok(86_400), Err(1), Err(1), Err(1)]);
    }

    #[test]
    fn a_duration_that_could_mean_minutes_or_months_is_refused() {
        for key in ["reap_after", "replace_disk_after", "slow_request", "transaction_name_ttl"] {
            let read = |value| Config::from_settings(&settings(&[("name", "n1"), (key, value)]));
            let Mistakes(mistakes) = read("30M").unwrap_err();
            let texts: Vec<&str> = mistakes.iter().map(|mistake| mistake.what.as_str()).collect();
            assert_eq!(texts, ["the unit `M` is ambiguous: write `m` for minutes, or `months`"], "{key}");
            assert!(read("30m").is_ok(), "{key}");
        }
    }

    #[test]
    fn addresses_that_are_separated_by_spaces_are_reported_with_commas() {
        let spaces = settings(&[("name", "n1"), ("seeds", "a:1 b:2, c:3")]);
        let Mistakes(mistakes) = Config::from_settings(&spaces).unwrap_err();
        assert_eq!(mistakes[0].what, "`a:1 b:2` contains spaces; separate addresses with commas: `a:1,b:2`");
    }

    #[test]
    fn a_file_that_cannot_be_read_is_the_only_mistake() {
        let file = Some((Path::new("s.toml"), "name = n1"));
        let settings = Settings::collect(file, std::iter::empty(), std::iter::empty());
        let text = Config::from_settings(&settings).unwrap_err().to_string();
        assert!(text.starts_with("1 mistake in the configuration:\n  the file (s.toml, line 1): "), "{text}");
        assert!(text.ends_with("write `name = \"n1\"`"), "{text}");
    }

    #[test]
    fn listening_everywhere_needs_an_address_to_advertise() {
        let open = settings(&[("name", "n1"), ("listen", "0.0.0.0:7401"), ("tls", "off")]);
        assert!(Config::from_settings(&open).is_err());
    }
}
