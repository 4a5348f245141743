//! The check `siblings`: keys that refuse writes because their siblings are too many or too large, and full sets and
//! maps.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::bucket_type::Values;
use starling_core::datatype::{MAX_ENTRIES, MAX_ENTRY_BYTES};
use starling_core::name::{BucketName, ObjectKey};
use starling_proto::control::{BucketRefusals, KeyLimit};

use crate::bucket_names::{NamedBucket, how_to_overwrite, key_command};
use crate::declaration::Viewer;
use crate::doctor::Problem;
use crate::doctor::probe::NodeProbe;
use crate::units::{age, plural, size};

const WITHOUT_KEY: &str =
    "ask a user with the permission `list` on this bucket to run `starling doctor`, which names the key";

/// The refusals of all nodes for one bucket.
struct Refusals<'a> {
    latest: &'a BucketRefusals,
    count: u64,
    first: Duration,
}

/// One problem for each bucket that has recently refused writes because of what their keys hold.
///
/// Every viewer gets the warning: the report needs the permission `metrics`, which shows the names of all buckets.
pub fn refused_writes(probes: &[NodeProbe], viewer: Viewer<'_>) -> Vec<Problem> {
    let mut buckets: BTreeMap<&BucketName, Refusals> = BTreeMap::new();
    for refused in probes.iter().flat_map(|probe| &probe.refused_writes) {
        let none = Refusals { latest: refused, count: 0, first: refused.first };
        let all = buckets.entry(&refused.bucket).or_insert(none);
        all.count += refused.count;
        all.first = all.first.max(refused.first);
        if refused.latest < all.latest.latest {
            all.latest = refused;
        }
    }
    buckets.into_iter().map(|(bucket, refusals)| problem(bucket, &refusals, viewer)).collect()
}

fn problem(bucket: &BucketName, Refusals { latest, count, first }: &Refusals, viewer: Viewer<'_>) -> Problem {
    let key = latest.key.as_ref().filter(|key| viewer.may_see(key));
    let (why, advice) = match (bucket.properties().values, latest.limit) {
        (Values::Register | Values::Lock | Values::Item, _) => {
            ("a value is too large", "write smaller values, or raise `max_object_size`".to_owned())
        }
        (Values::Merged(_), _) => ("a key is full", how_to_shrink(key)),
        (Values::Siblings, KeyLimit::Siblings) => ("a key has too many siblings", how_to_resolve(bucket, key)),
        (Values::Siblings, KeyLimit::Bytes) => {
            ("the siblings of a key are too large together", how_to_resolve(bucket, key))
        }
    };
    let (refused, when) = (plural(*count, "write"), when(*first, latest.latest));
    Problem::warning(format!("bucket {} has refused {refused} {when}, because {why}", bucket.label()), advice)
}

fn how_to_shrink(key: Option<&ObjectKey>) -> String {
    let look = key.map(|key| format!("`{}` shows the latest key", key_command("get", key)));
    format!(
        "{}; remove elements or fields, or have the application spread them over several keys: a key holds at most \
         {MAX_ENTRIES} of them and {}, or less if `max_object_size` says so",
        look.as_deref().unwrap_or(WITHOUT_KEY),
        size(MAX_ENTRY_BYTES as u64)
    )
}

fn how_to_resolve(bucket: &BucketName, key: Option<&ObjectKey>) -> String {
    let resolve = key.map(|key| {
        let (get, put) = (key_command("get", key), key_command("put", key));
        format!("`{get}` shows the values of the latest key, and `{put} VALUE --resolve` replaces them by one")
    });
    format!(
        "{}; then have the application write with the context of its last read; {}",
        resolve.as_deref().unwrap_or(WITHOUT_KEY),
        how_to_overwrite(&NamedBucket::of(bucket))
    )
}

/// When the refusals happened, from the ages of the first and the latest one.
fn when(first: Duration, latest: Duration) -> String {
    let ago = if latest.as_secs() == 0 { "just now".to_owned() } else { format!("{} ago", age(latest)) };
    if first.as_secs() == latest.as_secs() { ago } else { format!("in the last {}, the latest {ago}", age(first)) }
}

#[cfg(test)]
mod tests {
    use starling_core::access::Rights;

    use super::*;
    use crate::declaration::Surveyed as _;
    use crate::doctor::DoctorReport;
    use crate::doctor::examples::{examination, examine, healthy};

    fn refused(key: &str, count: u64, first: u64, latest: u64) -> BucketRefusals {
        BucketRefusals {
            bucket: "carts".parse().unwrap(),
            key: Some(ObjectKey::new("carts".parse().unwrap(), key.to_owned()).unwrap()),
            limit: KeyLimit::Siblings,
            count,
            first: Duration::from_secs(first),
            latest: Duration::from_secs(latest),
        }
    }

    #[test]
    fn the_refusals_of_all_nodes_are_one_warning_with_the_latest_key() {
        let mut probes = healthy();
        probes[0].refused_writes = vec![refused("old", 20, 75, 60)];
        probes[2].refused_writes = vec![refused("of alice", 2, 30, 5)];
        let report = examine(&probes);
        let expected = "warning: siblings: bucket carts has refused 22 writes in the last 1m 15s, the latest 5s ago, because a key \
                        has too many siblings\nnext: `starling get carts 'of alice'` shows the values of the latest key, and \
                        `starling put carts 'of alice' VALUE --resolve` replaces";
        assert!(report.healthy && report.text().contains(expected), "{}", report.text());
    }

    #[test]
    fn refusals_whose_key_the_node_has_left_out_are_a_warning_too() {
        let mut probes = healthy();
        probes[0].refused_writes = vec![BucketRefusals { key: None, ..refused("secret", 2, 30, 5) }];
        let text = examine(&probes).text();
        assert!(text.contains("warning: siblings: bucket carts has refused 2 writes"), "{text}");
        assert!(text.contains("next: ask a user with the permission `list`"), "{text}");
    }

    #[test]
    fn a_key_is_named_only_to_a_user_who_may_list_its_bucket() {
        let mut probes = healthy();
        probes[0].refused_writes = vec![refused("secret", 2, 30, 5)];
        let text = |grant: &str| {
            let rights = Rights::of_user(["metrics", grant].map(|grant| grant.parse().unwrap()));
            DoctorReport::combine(examination(&probes), Viewer::User(&rights)).text()
        };
        assert!(text("list:carts").contains("secret"));
        let hidden = text("list:other");
        assert!(hidden.contains("warning: siblings: bucket carts has refused 2 writes"), "{hidden}");
        assert!(!hidden.contains("secret"), "{hidden}");
    }

    #[test]
    fn refusals_of_one_moment_have_no_time_span() {
        let when = |first, latest| when(Duration::from_millis(first), Duration::from_millis(latest));
        assert_eq!(when(300, 300), "just now");
        assert_eq!(when(5_000, 5_000), "5s ago");
        assert_eq!(when(5_000, 300), "in the last 5s, the latest just now");
    }
}
