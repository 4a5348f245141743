//! Generates `docs/reference/json.md`, except its introduction.
//!
//! The text and the fields of a section come from the doc comments of its report. The examples are the reports of the unit tests.

mod released;
mod section;

use std::{env, fs};

use starling_admin::access::{RolesReport, TokensReport, UsersReport};
use starling_admin::catalog;
use starling_admin::ring::{RingReport, RingSummary};
use starling_admin::state::State;
use starling_core::report::{Outcome, Repair, ReplicaReport, Role};
use starling_import::export::{Entry, Header, Line, Totals};

use self::section::{Section, markdown};
use crate::examples::layout;
use crate::output::explain::tests::{a_write, names, report as replica};
use crate::output::explain::{Explain, ReplicaResult, RequiredAnswers};
use crate::output::failure::tests::failure;
use crate::output::{ErrorReport, Failure, Kind};
use crate::report::get::GetReport;
use crate::report::{
    access, apply, backup, bench, bucket, certs, chaos, cluster, datatype, delete_all, doctor, export, force, get,
    history, import, index, listing, local, locate, node, plan, query, range, region, region_tail, repair, restore,
    strict, tombstones, top, trace, transaction, transfers, verify, watch, write,
};

const GENERATED: &str =
    "<!-- `make reference` generates the rest of this page from the doc comments of the reports. -->\n";

const EXPORT_FILE: &str = "\
The file has a JSON value on each line, and every later version can read it. First comes `export`, with the number of the \
`format`, 1. Then comes an `entry` for each value, in ascending order of the keys. Last comes `end`, with the totals. A file \
without `end` is incomplete. A value is `base64` if it is not text, or has many control characters. An entry has `metadata` as \
in `get`, if its value has any. An export with `--type` has the `format` 2, and a `bucket_type` in its first \
line. A counter, a set or a map is JSON text, like the `value` of `counters get`, `sets get` or `maps get`.";

#[test]
fn the_json_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/json.md");
    let page = fs::read_to_string(path).unwrap();
    let (introduction, _) = page.split_once(GENERATED).unwrap();
    let current = format!("{introduction}{GENERATED}{}", markdown(&sections()));
    if env::var("STARLING_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        fs::write(path, current).unwrap();
    } else {
        assert!(page == current, "{path} is stale: run `make reference`");
    }
}

fn sections() -> Vec<Section> {
    let mut sections: Vec<Section> = [data(), administration(), security(), tools()].into_iter().flatten().collect();
    // A declared report gets a section even if it has no example above.
    for entry in catalog() {
        let heading = entry.declaration.cli_command();
        if !sections.iter().any(|section| section.heading.split(", ").any(|command| command == heading)) {
            sections.push(Section::new(&heading, entry.schema));
        }
    }
    sections.extend([
        Section::of("Failures", &ErrorReport { error: &failure() }).and(&ErrorReport { error: &missed_quorum() }),
        Section::of_type::<Kind>("Kinds of failures").with_exit_codes(),
    ]);
    sections
}

fn data() -> Vec<Section> {
    let [reset, scanned, cursor] = watch::tests::markers();
    let [counter, set, map] = datatype::tests::reports();
    vec![
        Section::of("get", &get::tests::report(&["3 apples"])).and(&explained_read()),
        Section::of("put, delete", &write::tests::report(1)),
        Section::of("counters, sets, maps", &counter).and(&set).and(&map),
        Section::of("strict add", &strict::tests::sum()),
        Section::of("transact", &transaction::tests::committed()),
        Section::of("snapshot", &transaction::tests::snapshot()),
        Section::of("lock acquire, renew, release", &strict::tests::acquired()),
        Section::of("lock show", &strict::tests::held_by("pid 4711 on web-1")),
        Section::of("delete-all", &delete_all::tests::dry()).and(&delete_all::tests::done()),
        Section::of("Replicas", &a_write()[2]),
        Section::of("Traces", &trace::tests::report()),
        Section::of("keys", &listing::tests::keys()),
        Section::of("range", &range::tests::report()),
        Section::of("delete-range", &range::tests::deleted()),
        Section::of("query", &query::tests::report()),
        Section::of("sql", &super::sql::tests::report()),
        Section::of("index create", &index::tests::created()),
        Section::of("index list", &index::tests::listed()),
        Section::of("index drop", &index::tests::dropped()),
        Section::of("watch", &watch::tests::change(&["3 apples"])).and(&watch::tests::change(&[])),
        Section::of("Other lines of watch", &reset).and(&scanned).and(&cursor),
        Section::of("buckets", &listing::tests::buckets()),
        Section::of("locate", &locate::tests::report()),
        Section::of("import", &import::tests::report()),
        Section::of("import --verify", &import::tests::verification()),
        Section::of("import --dry-run", &import::tests::preview()),
        Section::of("export", &export::tests::report()),
        export_lines().iter().fold(Section::of_text("The export file", EXPORT_FILE), Section::and),
        Section::of("backup create", &backup::tests::point()),
        Section::of("backup list, verify", &backup::tests::listing()),
        Section::of("backup prune", &backup::tests::pruned()),
        Section::of("restore", &super::restored::tests::restored()),
    ]
}

fn administration() -> Vec<Section> {
    let staging = "cluster join, leave, remove, replace, rename, weight, zone, replicas, plan";
    vec![
        Section::of("cluster init, cluster ring", &RingReport::new(&layout())).and(&RingSummary::new(&layout())),
        Section::of("cluster status", &cluster::tests::report()),
        Section::of_type::<State>("States of a node"),
        Section::of(staging, &plan::tests::report()),
        Section::of("cluster unstage", &plan::tests::forgotten()),
        Section::of("cluster commit", &plan::tests::chosen()),
        Section::of("cluster apply", &apply::tests::report()),
        Section::of("cluster force-remove", &force::tests::plan()),
        Section::of("cluster force-remove --cluster", &force::tests::done()),
        Section::of("cluster restore-copies", &restore::tests::report()),
        Section::of("cluster reopen-strict", &strict::tests::reopened()),
        Section::of("cluster history", &history::tests::report()),
        Section::of("cluster transfers", &transfers::tests::report()),
        Section::of("region status", &region::tests::status()),
        Section::of("region link, pause, resume, limit, unlink", &region::tests::linked()),
        Section::of("region tail", &region_tail::tests::report()),
        Section::of("bucket list", &bucket::tests::all()),
        Section::of("bucket show", &bucket::tests::one("carts")),
        Section::of("bucket drop", &bucket::tests::dropped()),
        Section::of("bucket overwrite", &bucket::tests::overwriting()),
        Section::of("node info", &node::tests::info()),
        Section::of("node hints", &node::tests::hints()),
        Section::of("node verify", &verify::tests::verified()),
        Section::of("node drain", &node::tests::drained()),
        Section::of("node replace-disk", &node::tests::replaced()),
        Section::of("node top", &top::tests::report()),
        Section::of("repair", &repair::tests::repaired()),
        Section::of("tombstones", &tombstones::tests::report()),
        Section::of("doctor", &doctor::tests::report()),
    ]
}

fn security() -> Vec<Section> {
    let accounts = access::tests::accounts();
    vec![
        Section::of("certs", &certs::tests::report()),
        Section::of("whoami", &access::tests::whoami()).and(&access::tests::whoami_by_oidc()),
        Section::of("user list", &UsersReport::from(&accounts)),
        Section::of("role list", &RolesReport::from(&accounts)),
        Section::of("token list", &TokensReport::from(&accounts)),
        Section::of("Changes of users, roles and tokens", &access::tests::created()).and(&access::tests::changed()),
        Section::of("token create --file", &access::tests::saved()),
        Section::of("access-key create", &access::tests::created_access_key()),
        Section::of("access-key list", &access::tests::access_keys()),
        Section::of("cluster gossip-key, context-key", &access::tests::rotated()),
    ]
}

fn tools() -> Vec<Section> {
    vec![
        Section::of("bench", &bench::tests::report()),
        Section::of("chaos run, replay, report", &chaos::tests::done()),
        Section::of("chaos run --dry-run", &chaos::tests::plan()),
        Section::of("chaos list", &chaos::FaultsReport::all()),
        Section::of("local up", &local::tests::up()),
        Section::of("local status", &local::tests::status()),
        Section::of("local up, status with regions", &local::tests::regions()),
        Section::of("local down, kill, pause, resume, stop, start, wipe", &local::tests::killed()),
        Section::of("local partition, heal", &local::tests::partition()),
        Section::of("local logs", &local::tests::log()),
    ]
}

fn explained_read() -> GetReport {
    let found = replica(1, Role::Primary, Outcome::Found { siblings: 1 });
    let behind = ReplicaReport { repair: Repair::Done, ..replica(2, Role::Primary, Outcome::NotFound) };
    let explain = Explain {
        quorum: Some(RequiredAnswers { replicas: 2, primaries: 0 }),
        replicas: ReplicaResult::all(&[found, behind], &names()),
    };
    GetReport { replica: Some("n1".to_owned()), explain: Some(explain), ..get::tests::report(&["3 apples"]) }
}

fn export_lines() -> [Line; 4] {
    let entry = |key: &'static str, value: &'static str, expires_at: Option<&str>| {
        let expires_at = expires_at.map(str::to_owned);
        Line::Entry(Entry { key: key.into(), value: value.into(), expires_at, metadata: [].into() })
    };
    let (cluster, bucket) = (layout().cluster().to_string(), "carts".parse().unwrap());
    [
        Line::Export(Header::new(cluster, &bucket, "".into())),
        entry("alice", "3 apples", None),
        entry("bob", "\0\x01", Some("2026-11-02T10:41:12.345Z")),
        Line::End(Totals { keys: 2, values: 2, may_be_incomplete: false }),
    ]
}

fn missed_quorum() -> Failure {
    Failure {
        replicas: a_write().drain(1..2).collect(),
        request: Some("07".to_owned()),
        ..Failure::new(Kind::OutcomeUnknown, "write quorum not met, outcome unknown: 1 of 2 acknowledged")
            .hint("the same command with --request 07 repeats it safely")
    }
}
