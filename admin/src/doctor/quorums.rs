//! The check `quorums`: keys that have no majority now, and buckets whose quorums are fragile or weak. It appears only if
//! it finds something.

use std::collections::BTreeSet;

use starling_core::layout::Layout;
use starling_core::name::{BucketName, Zone};
use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};
use starling_core::settings::Settings;

use crate::doctor::Problem;
use crate::doctor::probe::NodeProbe;
use crate::doctor::voters::Voters;
use crate::doctor::zones::zones_of;
use crate::probe::is_denial;
use crate::units::{percent, plural};

const MORE_REPLICAS: &str = "give it three replicas (`starling bucket set BUCKET --replicas 3`, and a commit)";
const OR_SLOPPY: &str = "or let fallbacks count, if its reads may be stale (`starling bucket set BUCKET --sloppy on`)";

/// What a write without options needs in one bucket.
struct DefaultWrite<'a> {
    bucket: &'a BucketName,
    copies: ReplicaCount,
    quorum: Quorum,
}

pub fn quorum_problems(probes: &[NodeProbe], layout: Option<&Layout>, settings: Option<&Settings>) -> Vec<Problem> {
    let Some(layout) = layout else { return Vec::new() };
    let no_settings = Settings::default();
    let settings = settings.unwrap_or(&no_settings);
    let buckets: BTreeSet<&BucketName> = layout.buckets().keys().chain(settings.configured_buckets()).collect();
    let writes = buckets.into_iter().filter_map(|bucket| DefaultWrite::of(bucket, layout, settings));
    let of_buckets = writes.filter_map(|write| write.fragility(layout).or_else(|| write.weakness(layout)));
    outage(probes, layout).into_iter().chain(too_few_replicas(layout)).chain(of_buckets).collect()
}

/// None while each partition has a majority.
fn outage(probes: &[NodeProbe], layout: &Layout) -> Option<Problem> {
    // A member that denies an answer to this user may serve all the same.
    if probes.iter().any(|probe| probe.answer.as_ref().is_err_and(|reason| is_denial(reason))) {
        return None;
    }
    let voters = Voters::now(probes, layout);
    let share = voters.share_without_majority(layout.replicas())?;
    let finding = format!(
        "{}, so default requests fail now for up to {} of the keys: too few of their primaries are left",
        voters.cause(),
        percent(share)
    );
    let advice = "repair these members or links first; meanwhile, `--sloppy` lets fallbacks take plain writes, and reads \
                  with it may be stale";
    Some(Problem::failed(finding, advice))
}

/// A single node gets no finding, because nobody expects it to survive a failure.
fn too_few_replicas(layout: &Layout) -> Option<Problem> {
    let copies = usual_copies(layout);
    if layout.members().len() == 1 || copies.get() > 2 {
        return None;
    }
    let finding = format!(
        "each key has {}, so its default writes stop while one primary is down",
        plural(copies.get(), "replica")
    );
    let or_sloppy = if layout.members().len() > copies.get() { ", or sloppy quorums" } else { "" };
    Some(Problem::warning(finding, format!("use at least three members and three replicas{or_sloppy}")))
}

fn usual_copies(layout: &Layout) -> ReplicaCount {
    layout.replicas().at_most(layout.members().len())
}

impl<'a> DefaultWrite<'a> {
    /// None if the bucket's settings ask for an impossible quorum.
    fn of(bucket: &'a BucketName, layout: &Layout, settings: &Settings) -> Option<DefaultWrite<'a>> {
        let copies = layout.replicas_of(bucket);
        let own = settings.in_effect(bucket);
        let quorum = Quorum::of_write(own.w_for(Level::Default, copies), own.pw_for(Level::Default, copies), copies);
        Some(DefaultWrite { bucket, copies, quorum: quorum.ok()? })
    }

    /// None unless the bucket's own rules or settings stop its writes while one primary is down.
    fn fragility(&self, layout: &Layout) -> Option<Problem> {
        let fallbacks = layout.members().len() - self.copies.get();
        let survives = self.quorum.is_met(Tally { primaries: self.copies.get() - 1, fallbacks });
        if survives || usual_copies(layout).get() <= 2 && self.copies.get() <= 2 {
            return None;
        }
        let (cause, remedy) = if self.copies.get() <= 2 {
            (format!("has {}", plural(self.copies.get(), "replica")), MORE_REPLICAS)
        } else {
            (format!("writes to all {} replicas", self.copies), "lower its `--w` or `--pw` with `starling bucket set`")
        };
        let finding = format!("bucket {} {cause}, so its writes stop while one primary is down", self.bucket.label());
        let sloppy_helps = fallbacks > 0;
        Some(Problem::warning(finding, if sloppy_helps { format!("{remedy}, {OR_SLOPPY}") } else { remedy.to_owned() }))
    }

    /// None unless the cluster has several zones, and the bucket's settings let one zone acknowledge a write alone.
    fn weakness(&self, layout: &Layout) -> Option<Problem> {
        let zones = zones_of(layout);
        if zones.len() == 1 || self.quorum.has_majority_of(self.copies) {
            return None;
        }
        zones.into_iter().find(|zone| self.is_met_within(zone, layout))?;
        let cause = if self.quorum.is_sloppy() { "is sloppy" } else { "has a write quorum below a majority" };
        let finding =
            format!("bucket {} {cause}, so one zone can acknowledge a write alone, and lose it", self.bucket.label());
        let advice =
            "if its writes must survive the loss of a zone, return to the default quorums with `starling bucket set`";
        Some(Problem::remark(finding, advice))
    }

    fn is_met_within(&self, zone: &Zone, layout: &Layout) -> bool {
        let members = Vec::from_iter(layout.members().iter().filter(|member| member.zone == *zone).map(|it| it.node));
        layout.partitions().all().any(|partition| {
            let primaries = layout.primaries(partition, self.copies).filter(|node| members.contains(node)).count();
            self.quorum.is_met(Tally { primaries, fallbacks: members.len() - primaries })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use starling_core::ids::DirectoryId;
    use starling_core::layout::BucketRules;

    use super::*;
    use crate::doctor::examples::{NOW, diagnose, examination, examine, layout_of, probe};
    use crate::doctor::{DoctorReport, Examination};
    use crate::examples::{layout, metrics};

    fn five() -> Vec<NodeProbe> {
        (1..=5).map(|number| probe(number, metrics())).collect()
    }

    /// The findings of this check, if the bucket `carts` has these settings.
    fn findings(layout: Layout, of_carts: &[(&str, &str)]) -> String {
        let changes = of_carts.iter().map(|(name, text)| ((*name).to_owned(), Some((*text).to_owned()))).collect();
        let mut settings = Settings::default();
        settings.apply(&"carts".parse().unwrap(), &changes, NOW, DirectoryId(1)).unwrap();
        let mut report: DoctorReport =
            diagnose(Examination { layout: Some(layout), settings: Some(settings), ..examination(&five()) });
        report.findings.retain(|finding| finding.check == "quorums");
        report.text()
    }

    fn carts_with_replicas(replicas: u8) -> Layout {
        let rules = BucketRules { replicas: Some(replicas.try_into().unwrap()), ..BucketRules::default() };
        layout_of(layout().members(), [("carts".parse().unwrap(), rules)].into())
    }

    fn of_members(members: usize) -> Layout {
        layout_of(&layout().members()[..members], BTreeMap::new())
    }

    const SLOPPY: [(&str, &str); 2] = [("pr", "0"), ("pw", "0")];

    #[test]
    fn an_outage_is_reported_once_it_stops_keys() {
        let mut probes = five();
        for same_zone in [0, 3] {
            probes[same_zone].answer = Err("connection refused".to_owned());
        }
        assert!(!examine(&probes).text().contains("quorums"));
        probes[2].answer = Err("connection refused".to_owned());
        let text = examine(&probes).text();
        let outage = "wrong: quorums: n1, n3, n4 are unreachable, full or rebuilding, so default requests fail now for up \
                      to 100.0% of the keys";
        assert!(text.contains(outage), "{text}");
    }

    #[test]
    fn a_bucket_whose_writes_stop_with_one_primary_down_is_named() {
        assert_eq!(findings(layout(), &[("w", "quorum")]), "");
        for setting in ["w", "pw"] {
            let text = findings(layout(), &[(setting, "all")]);
            assert!(
                text.starts_with("warning: quorums: bucket carts writes to all 3 replicas, so its writes"),
                "{text}"
            );
        }
        for (replicas, cause) in [(1, "has 1 replica,"), (2, "has 2 replicas,")] {
            let text = findings(carts_with_replicas(replicas), &[]);
            assert!(text.contains(&format!("bucket carts {cause} so its writes stop")), "{text}");
        }
    }

    #[test]
    fn a_cluster_without_fallbacks_is_not_told_to_use_sloppy_quorums() {
        let text = findings(of_members(2), &[]);
        assert!(text.contains("each key has 2 replicas") && !text.contains("sloppy"), "{text}");
    }

    #[test]
    fn sloppy_writes_to_all_replicas_stop_only_without_a_fallback() {
        let all = [("w", "all"), ("pw", "0")];
        assert_eq!(findings(layout(), &all), "");
        let text = findings(of_members(3), &all);
        assert!(text.contains("its writes stop") && !text.contains("--sloppy"), "{text}");
    }

    #[test]
    fn two_members_get_one_warning_and_a_single_node_gets_none() {
        let text = findings(of_members(2), &[("w", "all")]);
        assert!(text.contains("each key has 2 replicas") && !text.contains("carts"), "{text}");
        assert_eq!(findings(of_members(1), &[("w", "all")]), "");
    }

    #[test]
    fn a_weak_bucket_is_named_if_one_zone_can_acknowledge_its_writes() {
        let text = findings(layout(), &SLOPPY);
        assert!(text.starts_with("ok: quorums: bucket carts is sloppy, so one zone can acknowledge"), "{text}");
        assert_eq!(findings(of_members(3), &SLOPPY), "", "no zone has a fallback");
        let text = findings(of_members(3), &[("w", "one")]);
        assert!(text.contains("bucket carts has a write quorum below a majority"), "{text}");
    }
}
