//! `/metrics`, in the text format of Prometheus. Requests and writer threads update their metrics as they run. All
//! other values are read at each scrape.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use hyper::StatusCode;
use prometheus::core::Collector as _;
use prometheus::proto::MetricFamily;
use prometheus::{CounterVec, GaugeVec, Opts, TEXT_FORMAT, TextEncoder};
use starling_core::estimate::Size;
use starling_core::ring::Phase;
use starling_proto::build_id;
use starling_proto::conditions::Protection;
use starling_proto::region::LinkStatus;
use starling_proto::repairs::RepairBacklog;

use crate::http::{Api, response};
use crate::node::Node;
use crate::runtime::counters::Counter;
use crate::services::health::kinds::{Declaration, Kind};
use crate::services::stats::process_usage;

/// Metrics that need the disk are omitted after this time, so that a node with a hung disk can still be scraped.
const DISK_TIMEOUT: Duration = Duration::from_millis(500);

/// HTTP responses by the first digit of their status, from 2 to 5.
#[derive(Default)]
pub struct ResponseCounts([Counter; 4]);

/// The metric families of one scrape.
struct Scrape(Vec<MetricFamily>);

impl ResponseCounts {
    pub fn note(&self, status: StatusCode) {
        self.0[usize::from(status.as_u16() / 100).clamp(2, 5) - 2].add(1);
    }
}

pub async fn scrape(State(api): State<Arc<Api>>) -> Response {
    let node = &*api.node;
    let mut scrape = Scrape(node.telemetry.metrics.collect());
    scrape.process(node);
    scrape.health(node);
    scrape.requests(&api);
    scrape.counters(node);
    scrape.cluster(node);
    scrape.hints(node);
    scrape.repairs(node);
    scrape.store(node);
    scrape.buckets(node);
    scrape.indexes(node);
    scrape.transactions(node);
    scrape.feed(node);
    scrape.change_log(node);
    scrape.links(&node.regions.status().links);
    scrape.backups(node);
    scrape.security(node);
    drop(tokio::time::timeout(DISK_TIMEOUT, scrape.disk(node)).await);
    scrape.0.retain(|family| !family.get_metric().is_empty());
    scrape.0.sort_by(|one, other| one.name().cmp(other.name()));
    response(TEXT_FORMAT, TextEncoder::new().encode_to_string(&scrape.0).expect("each family has a name and a series"))
}

impl Scrape {
    fn process(&mut self, node: &Node) {
        let (config, usage) = (&node.cluster.config, process_usage());
        let build = [([config.name.as_str(), config.zone.as_str(), build_id()], 1.0)];
        self.gauges("starling_build_info", "The node and its build", ["node", "zone", "version"], build);
        self.gauge("starling_uptime_seconds", "Time since the start", node.stats.started.elapsed().as_secs_f64());
        self.gauge(
            "starling_memory_limit_bytes",
            "Memory that the budgets are derived from",
            config.memory.limit as f64,
        );
        self.counter("process_cpu_seconds_total", "CPU time of the process", usage.cpu().as_secs_f64());
        self.gauges::<0, &str>(
            "process_resident_memory_bytes",
            "Resident memory",
            [],
            usage.resident_bytes.map(|bytes| ([], bytes as f64)),
        );
    }

    fn health(&mut self, node: &Node) {
        let problems = node.health.problems();
        let is_ready = !problems.iter().any(|problem| problem.kind.declaration().impact.is_unready());
        self.gauge("starling_ready", "1 if /readyz succeeds", f64::from(is_ready));
        let series = Kind::ALL.iter().map(|kind| {
            let Declaration { name, impact, .. } = kind.declaration();
            ([name, impact.as_str()], f64::from(problems.iter().any(|problem| problem.kind == *kind)))
        });
        self.gauges("starling_problem", "1 while the node has this problem", ["problem", "impact"], series);
    }

    fn requests(&mut self, api: &Api) {
        let (node, config, tracer) = (&api.node, &api.node.cluster.config, &api.node.telemetry.tracer);
        let (changes, max_changes) = node.cluster.store.queued();
        let max_connections = config.http.as_ref().map_or(0, |http| http.max_connections);
        let queues = [
            ("requests", node.admission.in_flight(), config.max_requests),
            ("writer", changes, max_changes),
            ("http_connections", api.connections.count(), max_connections),
        ];
        self.gauges(
            "starling_queue_depth",
            "Items that use a limited resource",
            ["queue"],
            queues.map(|(name, now, _)| ([name], now as f64)),
        );
        self.gauges(
            "starling_queue_limit",
            "Further items are rejected",
            ["queue"],
            queues.map(|(name, _, most)| ([name], most as f64)),
        );
        let classes = ["2xx", "3xx", "4xx", "5xx"]
            .into_iter()
            .zip(&api.responses.0)
            .map(|(class, count)| ([class], count.get() as f64));
        self.counters_by("starling_http_responses_total", "HTTP responses by status", ["class"], classes);
        let spans = [(["exported"], tracer.exported.get() as f64), (["dropped"], tracer.dropped.get() as f64)];
        self.counters_by("starling_spans_total", "Spans for the collector", ["outcome"], spans);
    }

    fn counters(&mut self, node: &Node) {
        let mut rejections = Vec::new();
        for (name, help, count) in node.counters.described() {
            let (help, count) = (help.trim_end_matches('.'), count as f64);
            match (name, name.strip_prefix("refused_")) {
                (_, Some(reason)) => rejections.push(([reason], count)),
                ("requests_refused", _) => rejections.push((["overloaded"], count)),
                ("longest_clock", _) => self.gauge("starling_longest_clock_entries", help, count),
                ("bytes_copied", _) => self.counter("starling_copied_bytes_total", help, count),
                _ => self.counter(&format!("starling_{name}_total"), help, count),
            }
        }
        self.counters_by("starling_rejections_total", "Requests for which nothing was done", ["reason"], rejections);
    }

    fn cluster(&mut self, node: &Node) {
        let (cluster, view) = (&node.cluster, node.cluster.view());
        let alive = view.live().count();
        let nodes = [
            (["alive"], alive as f64),
            (["dead"], (view.peers.len() - alive) as f64),
            (["unreadable"], view.unreadable.len() as f64),
        ];
        self.gauges("starling_gossip_nodes", "Nodes that gossip knows, including this one", ["state"], nodes);
        self.gauge("starling_gossip_conflicts", "Identities that several processes use", view.conflicts.len() as f64);
        let skew = cluster.clock_skew().map(|skew| ([], skew.ahead.as_secs_f64() - skew.behind.as_secs_f64()));
        self.gauges::<0, &str>("starling_clock_skew_seconds", "How far this clock is ahead of its peers", [], skew);
        let age = node.anti_entropy.oldest_comparison().unwrap_or_default().as_secs_f64();
        self.gauge(
            "starling_oldest_comparison_age_seconds",
            "Longest time since a partition was compared with a peer",
            age,
        );
        self.gauge(
            "starling_rebuilding_partitions",
            "Partitions that this node still recovers",
            cluster.store.rebuilding_count() as f64,
        );

        let Some(ring) = cluster.store.ring() else { return };
        self.gauge("starling_layout_version", "The layout that reads use", ring.read().version().0 as f64);
        self.gauge("starling_layout_epoch", "Entries in the layout log", ring.epoch().0 as f64);
        self.gauge(
            "starling_ring_changing",
            "1 during a change of the ring",
            f64::from(ring.phase() != Phase::Settled),
        );
        let members: Vec<_> = ring.members().into_keys().filter(|member| !ring.is_dead(*member)).collect();
        let up = members.iter().filter(|member| **member == cluster.id() || view.is_alive(**member)).count();
        let members = [(["up"], up as f64), (["down"], (members.len() - up) as f64)];
        self.gauges("starling_members", "Members, as this node sees them", ["state"], members);
        let down = cluster
            .down_since
            .durations(Instant::now())
            .into_iter()
            .map(|(member, time)| ([cluster.name_of(member)], time.as_secs_f64()));
        self.gauges("starling_member_down_seconds", "How long a member has been down, at least", ["member"], down);
    }

    fn hints(&mut self, node: &Node) {
        let backlogs = node.cluster.store.hint_backlogs();
        let (count, bytes) =
            backlogs.values().fold((0, 0), |(count, bytes), held| (count + held.count, bytes + held.bytes));
        let oldest = backlogs.values().map(|held| held.since.elapsed()).max().unwrap_or_default();
        self.gauge("starling_hints_pending", "Hints that this node holds", count as f64);
        self.gauge("starling_hints_pending_bytes", "Bytes of their values", bytes as f64);
        self.gauge(
            "starling_hints_oldest_age_seconds",
            "Longest time with hints for one node, since the start",
            oldest.as_secs_f64(),
        );
        let targets = backlogs.iter().map(|(target, held)| ([node.cluster.name_of(*target)], held.count as f64));
        self.gauges(
            "starling_hints_pending_by_target",
            "Hints that this node holds for another one",
            ["target"],
            targets,
        );
    }

    fn repairs(&mut self, node: &Node) {
        let backlogs = node.cluster.jobs.backlogs();
        let mut gauge = |name: &str, help: &str, value: fn(&RepairBacklog) -> f64| {
            let series = backlogs.iter().map(|(job, backlog)| ([job.name(), job.unit()], value(backlog)));
            self.gauges(name, help, ["repair", "unit"], series);
        };
        gauge("starling_repair_backlog", "Keys or partitions that lack a copy", |backlog| backlog.left as f64);
        gauge("starling_repair_rate", "By how much the backlog falls each second", |backlog| backlog.per_second);
        gauge("starling_repair_time_left_seconds", "Time until the backlog ends, or NaN", |backlog| {
            backlog.time_left().map_or(f64::NAN, |left| left.as_secs_f64())
        });
    }

    fn store(&mut self, node: &Node) {
        let leaves = node.cluster.store.leaves_read() as f64;
        self.counter("starling_tree_leaves_read_total", "Leaves of hash trees that were scanned", leaves);
        let metrics = node.cluster.store.metrics();
        self.0.extend(
            [&metrics.batch_changes, &metrics.sync_seconds].into_iter().flat_map(|histogram| histogram.collect()),
        );
        self.0.extend(metrics.write_stalls.collect());
        let stalled = node.cluster.store.stalled_for().as_secs_f64();
        self.gauge("starling_store_stalled_seconds", "How long commits have waited while none got through", stalled);
    }

    fn change_log(&mut self, node: &Node) {
        let read = node.cluster.store.metrics().log_items_read.load(std::sync::atomic::Ordering::Relaxed);
        self.counter("starling_feed_log_items_read_total", "Items of the change log that were decoded", read as f64);
    }

    fn buckets(&mut self, node: &Node) {
        let largest = node.sizes.largest();
        let mut gauge = |name: &str, help: &str, value: fn(&Size) -> u64| {
            let series =
                largest.iter().map(|(of, size)| ([of.as_str(), of.bucket_type().as_str()], value(size) as f64));
            self.gauges(name, help, ["bucket", "type"], series);
        };
        gauge("starling_bucket_keys", "Estimated keys of the cluster's largest buckets", |size| size.keys);
        gauge("starling_bucket_size_bytes", "Estimated size of one copy of the largest buckets", |size| size.bytes);
    }

    fn indexes(&mut self, node: &Node) {
        let (store, builds) = (&node.cluster.store, node.indexes.running_builds());
        let indexes = store.catalog().definitions().count();
        self.gauge("starling_indexes", "Secondary indexes that this node knows", indexes as f64);
        self.gauge("starling_index_builds", "Indexes that this node has yet to build", builds as f64);
        let left_out = store.metrics().index_left_out.load(std::sync::atomic::Ordering::Relaxed);
        let help = "Writes after which an index newly leaves out a value of the key";
        self.counter("starling_index_left_out_total", help, left_out as f64);
        let help = "Index entries of replaced strict values that wait for removal";
        self.gauge("starling_index_retained_entries", help, node.indexes.retained_count() as f64);
    }

    fn transactions(&mut self, node: &Node) {
        let backlog = node.transactions.backlog();
        let help = "Keys with an intent or an open commit that the last sweep has failed to finish";
        self.gauge("starling_transaction_stuck_keys", help, backlog.keys as f64);
        let help = "The age of the oldest transaction that the last sweep has failed to finish";
        self.gauge("starling_transaction_stuck_age_seconds", help, backlog.oldest.as_secs_f64());
    }

    fn feed(&mut self, node: &Node) {
        self.0.extend(node.feed.metrics.collect());
        let items = node.cluster.store.watch_log().borrow().number as f64;
        self.counter("starling_feed_log_items_total", "Items appended to the change log", items);
        self.gauge("starling_feed_consumers", "Consumers that wait for a page", node.feed.consumers() as f64);
    }

    /// The label is `link`, because many sites give their scrape targets a label `region`.
    fn links(&mut self, links: &[LinkStatus]) {
        let mut gauge = |name: &str, help: &str, value: fn(&LinkStatus) -> Option<f64>| {
            let series = links.iter().filter_map(|link| Some(([link.name.as_str()], value(link)?)));
            self.gauges(name, help, ["link"], series);
        };
        gauge("starling_link_up", "1 if this node has no problem with the link", |link| {
            Some(f64::from(link.problem.is_none()))
        });
        gauge("starling_link_paused", "1 while either region has paused the link", |link| {
            Some(f64::from(link.link.is_paused || link.is_paused_remotely))
        });
        gauge("starling_link_lag_seconds", "How long the oldest change has waited", |link| {
            Some(link.lag.as_secs_f64())
        });
        gauge("starling_link_unshipped_writes", "Own writes that are not acknowledged", |link| {
            Some(link.unshipped as f64)
        });
        gauge("starling_link_unconfirmed_writes", "Copies whose arrival is not checked", |link| {
            Some(link.unconfirmed as f64)
        });
        gauge("starling_link_set_aside_keys", "Keys that could not be delivered", |link| Some(link.set_aside as f64));
        gauge("starling_link_uncompared_partitions", "Partitions left to compare", |link| {
            Some(f64::from(link.uncompared))
        });
        gauge("starling_link_filling_buckets", "Buckets that are refused until filled", |link| {
            Some(link.link.filling.len() as f64)
        });
        gauge("starling_link_mismatches", "Differences that an operator has to fix", |link| {
            Some(link.mismatches.len() as f64)
        });
        gauge("starling_link_round_trip_seconds", "Round trip to the other region", |link| {
            link.round_trip.as_ref().map(Duration::as_secs_f64)
        });
        gauge("starling_link_clock_offset_seconds", "How far the other region's clock is ahead", |link| {
            link.clock_offset_millis.map(|millis| millis as f64 / 1e3)
        });
        gauge("starling_link_certificate_expiry_timestamp_seconds", "When the certificate expires, or 0", |link| {
            Some(link.certificate_expires.map_or(0.0, |expires| (expires.0 / 1000) as f64))
        });
        let bytes = links.iter().map(|link| ([link.name.as_str()], link.sent_bytes as f64));
        self.counters_by("starling_link_sent_bytes_total", "Bytes sent, after compression", ["link"], bytes);
        let objects = links.iter().map(|link| ([link.name.as_str()], link.sent_objects as f64));
        self.counters_by("starling_link_sent_objects_total", "Objects sent", ["link"], objects);
    }

    /// Without a backup the age is NaN, because 0 would look like a fresh backup.
    fn backups(&mut self, node: &Node) {
        let store = &node.cluster.store;
        let oldest = store.settings().backup_times().map(|(_, time)| time).min();
        let age = oldest.map_or(f64::NAN, |time| time.until(store.wall()).as_secs_f64());
        self.gauge(
            "starling_backup_age_seconds",
            "Longest time since the last backup of a bucket that is backed up",
            age,
        );
    }

    /// A node without security exports these series too, with the value 0.
    fn security(&mut self, node: &Node) {
        let (security, conditions) = (&node.security, node.security.conditions());
        let modes = Protection::ALL.map(|mode| ([mode.as_str()], f64::from(mode == conditions.protection)));
        self.gauges("starling_protection", "1 for the way in which the ports are protected", ["mode"], modes);
        self.gauge(
            "starling_certificate_expiry_timestamp_seconds",
            "When the certificate or a CA expires; 0 without TLS",
            conditions.certificate_expires.map_or(0.0, |expires| (expires.0 / 1000) as f64),
        );
        let in_use = security.keyrings().map(|keys| (keys.gossip.in_use.0, keys.contexts.in_use.0));
        let (gossip, contexts) = in_use.unwrap_or_default();
        let keys = [(["gossip"], f64::from(gossip)), (["contexts"], f64::from(contexts))];
        self.gauges("starling_key_generation", "The key in use; 0 without TLS", ["purpose"], keys);
        let series = |(reason, count): (&'static str, u64)| ([reason], count as f64);
        let refusals = security.refusals().into_iter().map(series);
        self.counters_by(
            "starling_access_refusals_total",
            "Refused connections, logins and calls",
            ["reason"],
            refusals,
        );
        let rejections = security.gossip_rejections().into_iter().map(series);
        self.counters_by("starling_gossip_rejections_total", "Datagrams that were dropped", ["reason"], rejections);
    }

    async fn disk(&mut self, node: &Node) {
        let read = node
            .cluster
            .store
            .read(|store| Ok((store.used_bytes(), store.free_bytes(), store.disk_space(), store.engine_stats())));
        let Ok((used, free, space, engine)) = read.await else { return };
        self.gauge("starling_disk_reserve_bytes", "Free space below which writes are refused", space.reserve() as f64);
        self.gauge("starling_store_size_bytes", "Size of the store's files", used as f64);
        self.gauges::<0, &str>(
            "starling_disk_free_bytes",
            "Free space on the disk of the store",
            [],
            free.map(|free| ([], free as f64)),
        );
        self.gauge(
            "starling_store_compaction_debt_bytes",
            "Bytes that compactions still have to rewrite",
            engine.compaction_debt as f64,
        );
        let lookups = [(["hit"], engine.cache_hits as f64), (["miss"], engine.cache_misses as f64)];
        self.counters_by("starling_store_cache_lookups_total", "Lookups in the cache of records", ["result"], lookups);
        let (done, all) = node.streaming.pulls_done().await;
        let pulls = [(["done"], done as f64), (["left"], all.saturating_sub(done) as f64)];
        self.gauges("starling_transfer_pulls", "Copies of partitions for the coming layout", ["state"], pulls);
    }

    fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.gauges::<0, &str>(name, help, [], [([], value)]);
    }

    fn counter(&mut self, name: &str, help: &str, value: f64) {
        self.counters_by(name, help, [], [([], value)]);
    }

    fn gauges<const N: usize, L: AsRef<str>>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([L; N], f64)>,
    ) {
        let family = GaugeVec::new(Opts::new(name, help), &labels).expect("the names are valid");
        for (values, value) in series {
            family.with_label_values(&values.each_ref().map(AsRef::as_ref)).set(value);
        }
        self.0.extend(family.collect());
    }

    fn counters_by<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([&'a str; N], f64)>,
    ) {
        let family = CounterVec::new(Opts::new(name, help), &labels).expect("the names are valid");
        series.into_iter().for_each(|(values, value)| family.with_label_values(&values).inc_by(value));
        self.0.extend(family.collect());
    }
}
