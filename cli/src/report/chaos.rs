//! Chaos experiments: the plan and the verdict.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::units::{age, count, millis, plural};
use starling_chaos::outcome::{
    AssertionResult, Audits, Availability, Destruction, LagTimeline, NodeTimeline, ViolationReport,
};
use starling_chaos::plan::Step;
use starling_chaos::{Fault, FaultSchedule, Finding, Outcome, SecondStats, Workload};
use starling_core::name::BucketType;

use crate::output::{Cell, Page, Report, Table, Tone};

/// How many reasons for unanswered requests the text output shows.
const REASONS: usize = 3;
/// The hint for an experiment with indexes that has not cleaned up.
pub const LEFT_INDEXES: &str = "its indexes may be left too: see `starling index list` and `starling index drop`";
pub const LEFT_TABLE: &str = "its table is left too: the DynamoDB call `DeleteTable` removes it";

#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct ChaosReport {
    /// `kept`: no promise was broken. `broken`: at least one promise was broken. `lost`: no promise was broken, but
    /// acknowledged writes were lost with all disks that held them. `nothing`: too little happened for a verdict.
    /// `command-failed`: only your command has failed. The exit codes are 0, 1, 1, 4 and 10.
    #[schemars(with = "String")]
    pub finding: Finding,
    /// The seed of the experiment.
    pub seed: u64,
    /// The experiment was interrupted. Its verdict is still valid.
    pub interrupted: bool,
    /// The duration of the experiment, in seconds.
    pub elapsed_s: u64,
    /// Nodes whose names are not their numbers, as `n2: berlin`.
    #[serde(skip)]
    pub renamed: Vec<String>,
    /// The number of faults that were injected as planned.
    pub faults: usize,
    /// The faults that were not injected as planned, and why.
    pub problems: Vec<String>,
    /// Selected faults that never occurred, for example because the time was too short.
    pub not_tried: Vec<&'static str>,
    /// The requests that succeeded.
    pub answered: u64,
    /// The requests that were refused, and did nothing.
    pub refused: u64,
    /// The writes with an unknown outcome, which may survive.
    pub unknown: u64,
    /// The requests with strict quorums, which are counted separately. They use one key in nine, unless all requests
    /// are strict. The workload `ordered` uses two keys in three. Ranges and queries always count here.
    pub strict_requests: u64,
    /// The strict requests that succeeded.
    pub strict_answered: u64,
    /// For each fault, the percentage of answered requests. A percentage is `null` if there were no requests.
    pub availability: Vec<AvailabilityDuring>,
    /// The most frequent reasons for other unanswered requests.
    pub unanswered: Vec<Unanswered>,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The number of keys that were checked.
    pub keys: u64,
    /// Acknowledged writes that were lost with all the disks that held them. No promise covers them.
    pub lost_with_disks: u64,
    /// Reads that missed an earlier acknowledged write. Strict quorums would have prevented that.
    pub missed: u64,
    /// With `--regions`: how far the other regions were behind each region.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lags: Vec<RegionLag>,
    /// With `--regions`: the acknowledged writes of the region that was destroyed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destroyed: Option<DestroyedRegion>,
    /// With `--workload bank`: the reads of all accounts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bank: Option<BankReads>,
    /// With a command after `--`: how it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub program: Option<ProgramEnd>,
    /// The promises that were tested.
    pub promises: Vec<TestedPromise>,
    /// The first violation of each kind.
    pub violations: Vec<BrokenPromise>,
    /// A command that repeats the experiment.
    pub command: String,
    /// With `--report`: the path of the HTML report.
    pub page: Option<String>,
    /// The directory with the data and logs of the nodes, if it was kept for analysis.
    pub kept: Option<String>,
    /// The bucket of an experiment in an existing cluster, if its keys could not be deleted, or were kept because a
    /// promise was broken.
    pub left_behind: Option<String>,
    #[serde(skip)]
    pub bucket_type: BucketType,
}

/// The percentage of requests that were answered during a fault, and the percentage that the quorums predicted.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct AvailabilityDuring {
    /// The fault; `null` for the time without faults.
    pub fault: Option<&'static str>,
    /// The percentage of reads that were answered.
    pub reads: Option<f64>,
    /// The percentage of reads that the quorums predicted.
    pub reads_promised: Option<f64>,
    /// The percentage of writes that were answered.
    pub writes: Option<f64>,
    /// The percentage of writes that the quorums predicted.
    pub writes_promised: Option<f64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Unanswered {
    /// The reason.
    pub why: String,
    /// The reads that failed for this reason.
    pub reads: u64,
    /// The writes that failed for this reason.
    pub writes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct TestedPromise {
    /// The promise, in words.
    pub promise: String,
    /// How often it was tested.
    pub tested: u64,
    /// How often it was broken.
    pub broken: u64,
    /// How often it was excused, because too many disks were lost, or because a repeated request came too late to be
    /// recognised.
    pub excused: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BrokenPromise {
    /// The kind of the violation.
    pub assertion: String,
    /// The key, if there is one.
    pub key: Option<String>,
    /// What was found.
    pub what: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RegionLag {
    /// The region that sends.
    pub region: String,
    /// For each second, how long the oldest change had waited for a link; `null` while the region was down.
    pub lag_ms: Vec<Option<u64>>,
    /// The highest number of unshipped writes, of all links together.
    pub most_unshipped: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DestroyedRegion {
    /// The name of the region.
    pub region: String,
    /// The writes that waited for two regions.
    pub waited: usize,
    /// How many of those writes no other region has. Each breaks a promise.
    pub waited_lost: usize,
    /// The writes that waited only for their own region.
    pub local: usize,
    /// How many of those writes no other region has. No promise covers them.
    pub local_lost: usize,
    #[serde(skip)]
    pub summary: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BankReads {
    /// The number of accounts.
    pub accounts: usize,
    /// The total that every read must have.
    pub total: i64,
    /// The successful reads of all accounts, including one after the faults have healed.
    pub reads: u64,
    /// The reads with another total, or with a negative or missing balance. Each breaks a promise.
    pub wrong_reads: u64,
    /// The whole points of the experiment's backup that were restored.
    pub restores: u64,
    /// The restores with another total, or with a negative or missing balance. Each breaks a promise.
    pub wrong_restores: u64,
    #[serde(skip)]
    pub summary: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ProgramEnd {
    /// 128 plus the number of a fatal signal, as in a shell; `null` if the experiment has stopped the command.
    pub exit_code: Option<i32>,
    #[serde(skip)]
    pub summary: String,
}

impl BankReads {
    fn new(audits: Audits) -> BankReads {
        let Audits { accounts, total, reads, wrong_reads, restores, wrong_restores } = audits;
        BankReads { accounts, total, reads, wrong_reads, restores, wrong_restores, summary: audits.summary() }
    }
}

impl RegionLag {
    fn new(LagTimeline { region, samples }: &LagTimeline) -> RegionLag {
        RegionLag {
            region: region.to_string(),
            lag_ms: samples.iter().map(|lag| lag.map(|lag| lag.ms)).collect(),
            most_unshipped: samples.iter().flatten().map(|lag| lag.unshipped).max().unwrap_or(0),
        }
    }

    fn highest_ms(&self) -> u64 {
        self.lag_ms.iter().flatten().copied().max().unwrap_or(0)
    }

    /// Each bar shows the highest lag of its seconds. A dot means that the region was down.
    fn sparkline(&self) -> String {
        const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
        const MAX_BARS: usize = 40;
        let highest = self.highest_ms().max(1);
        let bar = |ms: &u64| BARS[(ms.saturating_mul(7) / highest) as usize];
        let spans = self.lag_ms.chunks(self.lag_ms.len().div_ceil(MAX_BARS).max(1));
        spans.map(|span| span.iter().flatten().max().map_or('·', bar)).collect()
    }
}

impl DestroyedRegion {
    fn new(destruction: Destruction) -> DestroyedRegion {
        let Destruction { region, waited, waited_lost, local, local_lost } = destruction;
        let summary = destruction.summary();
        DestroyedRegion { region: region.to_string(), waited, waited_lost, local, local_lost, summary }
    }
}

impl ChaosReport {
    pub fn new(outcome: &Outcome, page: Option<String>) -> ChaosReport {
        let judgement = &outcome.judgement;
        let sum = |of: fn(&SecondStats) -> u64| outcome.seconds.iter().map(of).sum();
        let during = |Availability { fault, reads, writes }: &Availability| AvailabilityDuring {
            fault: fault.map(Fault::name),
            reads: reads.seen(),
            reads_promised: reads.predicted(),
            writes: writes.seen(),
            writes_promised: writes.predicted(),
        };
        let promise = |asserted: &AssertionResult| TestedPromise {
            promise: asserted.promise.clone(),
            tested: asserted.tested,
            broken: asserted.violated,
            excused: asserted.excused,
        };
        let violation = |broken: &ViolationReport| BrokenPromise {
            assertion: broken.assertion.to_string(),
            key: broken.key.clone(),
            what: broken.what.clone(),
        };
        let unanswered =
            outcome.unanswered.iter().map(|it| Unanswered { why: it.why.clone(), reads: it.reads, writes: it.writes });
        let tested = judgement.assertions.iter().filter(|asserted| asserted.tested > 0);
        let renamed = outcome.node_timelines.iter().filter(|node| node.name.is_some());
        ChaosReport {
            finding: outcome.finding(),
            seed: outcome.experiment.seed,
            interrupted: outcome.interrupted,
            elapsed_s: outcome.seconds.len() as u64,
            renamed: renamed.map(NodeTimeline::label).collect(),
            faults: outcome.faults(),
            problems: outcome.problems(),
            not_tried: outcome.not_tried().into_iter().map(Fault::name).collect(),
            answered: sum(SecondStats::answered),
            refused: sum(|second| second.failed_reads + second.refused_writes),
            unknown: sum(|second| second.unknown_writes),
            strict_requests: outcome.strict.all,
            strict_answered: outcome.strict.answered,
            availability: outcome.availability().iter().map(during).collect(),
            unanswered: unanswered.collect(),
            acknowledged: judgement.acknowledged,
            keys: judgement.keys,
            lost_with_disks: judgement.lost_with_disks(),
            missed: judgement.missed,
            lags: outcome.lags.iter().map(RegionLag::new).collect(),
            destroyed: outcome.destruction.map(DestroyedRegion::new),
            bank: judgement.bank.map(BankReads::new),
            program: outcome
                .program
                .as_ref()
                .map(|run| ProgramEnd { exit_code: run.exit_code, summary: run.summary() }),
            promises: tested.map(promise).collect(),
            violations: judgement.violations.iter().map(violation).collect(),
            command: outcome.experiment.command(),
            page,
            kept: outcome.kept.clone(),
            left_behind: outcome.left_behind.clone(),
            bucket_type: outcome.experiment.workload.bucket_type(),
        }
    }

    fn summary(&self) -> String {
        let strict = match self.strict_requests {
            0 => String::new(),
            all => format!(", and {} of {} others with strict quorums", count(self.strict_answered), count(all)),
        };
        let writes = if self.bank.is_some() {
            format!("{} committed", plural(self.acknowledged, "transfer"))
        } else {
            format!(
                "{} acknowledged writes and deletes on {} keys were checked",
                count(self.acknowledged),
                count(self.keys)
            )
        };
        format!(
            "{} in {}{}; {} of {} requests were answered{strict}. {writes}.",
            plural(self.faults, "fault"),
            age(Duration::from_secs(self.elapsed_s)),
            if self.interrupted { ", interrupted" } else { "" },
            count(self.answered),
            count(self.answered + self.refused + self.unknown),
        )
    }

    fn show_remarks(&self, page: &mut Page) {
        if let Some(bank) = &self.bank {
            page.prose(&bank.summary);
        }
        if let Some(destroyed) = &self.destroyed {
            page.prose(&destroyed.summary);
        }
        if self.lost_with_disks > 0 {
            page.prose(format!(
                "{} lost with all the disks that held them: a higher --w stores more copies.",
                plural(self.lost_with_disks, "acknowledged write")
            ));
        }
        if self.missed > 0 {
            let reads = plural(self.missed, "read");
            page.prose(format!("{reads} missed an earlier acknowledged write: the default quorums prevent this."));
        }
        if !self.renamed.is_empty() {
            page.prose(format!("The nodes: {}.", self.renamed.join(", ")));
        }
        self.problems.iter().for_each(|problem| page.labelled("not as planned:", Tone::Warn, problem));
        if !self.not_tried.is_empty() {
            page.labelled("not tried:", Tone::Warn, self.not_tried.join(", "));
        }
    }

    fn show_lags(&self, page: &mut Page) {
        Table::of(&self.lags)
            .left("from", |lag| lag.region.clone())
            .left("lag over time", RegionLag::sparkline)
            .right("highest", |lag| format!("{} ms", count(lag.highest_ms())))
            .right("most unshipped", |lag| count(lag.most_unshipped))
            .show(page);
    }

    fn show_availability(&self, page: &mut Page) {
        Table::of(&self.availability)
            .left("during", |during| during.fault.unwrap_or("no fault").to_owned())
            .right("reads answered", |during| answered(during.reads, during.reads_promised))
            .right("predicted", |during| percentage(during.reads_promised))
            .right("writes answered", |during| answered(during.writes, during.writes_promised))
            .right("predicted", |during| percentage(during.writes_promised))
            .show(page);
        page.prose(
            "predicted from quorums and all faults at that time: fallbacks can answer more, and requests in flight at the \
             start of a fault can fail",
        );
        if self.bank.is_some() {
            page.prose("the prediction is for a single key: a transfer or a snapshot needs all of its keys");
        }
        for Unanswered { why, reads, writes } in self.unanswered.iter().take(REASONS) {
            page.labelled(&format!("{} not answered:", plural(reads + writes, "request")), Tone::Faint, why);
        }
        let others: u64 = self.unanswered.iter().skip(REASONS).map(|other| other.reads + other.writes).sum();
        if others > 0 {
            page.line(format!("{} not answered for other reasons", plural(others, "request")));
        }
    }

    fn show_promises(&self, page: &mut Page) {
        Table::of(&self.promises)
            .right("tested", |promise| count(promise.tested))
            .right("broken", |promise| Tone::Bad.when(promise.broken > 0).cell(count(promise.broken)))
            .right("excused", |promise| count(promise.excused))
            .left("promise", |promise| promise.promise.clone())
            .show(page);
        for BrokenPromise { assertion, key, what } in &self.violations {
            let key = key.as_ref().map(|key| format!("{key}: ")).unwrap_or_default();
            page.blank();
            page.labelled(&format!("{assertion}:"), Tone::Bad, format!("{key}{what}"));
        }
        let broken: u64 = self.promises.iter().map(|promise| promise.broken).sum();
        let others = broken.saturating_sub(self.violations.len() as u64);
        if others > 0 {
            page.blank();
            page.prose(format!(
                "and {} more; the HTML report (--report) shows the operations on these keys",
                count(others)
            ));
        }
    }
}

fn percentage(part: Option<f64>) -> Option<String> {
    part.map(|part| format!("{part:.2} %"))
}

fn answered(part: Option<f64>, predicted: Option<f64>) -> Cell {
    let is_less = part.zip(predicted).is_some_and(|(part, predicted)| part + 1.0 < predicted);
    Tone::Warn.when(is_less).cell(percentage(part).unwrap_or_else(|| "-".to_owned()))
}

impl Report for ChaosReport {
    fn show(&self, page: &mut Page) {
        let (verdict, tone) = match self.finding {
            Finding::Kept => ("no promise was broken", Tone::Good),
            Finding::Lost => ("acknowledged writes were lost, although no promise was broken", Tone::Bad),
            Finding::Broken => ("promises were broken", Tone::Bad),
            Finding::CommandFailed => ("the command failed, although no promise was broken", Tone::Bad),
            Finding::Nothing => ("too little happened for a verdict", Tone::Warn),
        };
        page.line(page.paint(verdict, tone));
        self.program.iter().for_each(|program| page.prose(&program.summary));
        page.prose(self.summary());
        self.show_remarks(page);
        page.blank();
        if !self.lags.is_empty() {
            self.show_lags(page);
            page.blank();
        }
        self.show_availability(page);
        page.blank();
        self.show_promises(page);
        if let Some(bucket) = &self.left_behind {
            let bucket = match self.bucket_type {
                BucketType::Default => bucket.clone(),
                typed => format!("{bucket} --type {typed}"),
            };
            page.next(format!("its keys are still there: `starling delete-all {bucket}` deletes them"));
        }
        if self.left_behind.is_some() && self.bucket_type.properties().has_ranges() {
            page.next(if self.bucket_type.properties().holds_items() { LEFT_TABLE } else { LEFT_INDEXES });
        }
        if let (Some(bucket), BucketType::Strict, None) = (&self.left_behind, self.bucket_type, &self.bank) {
            page.next(format!("so are its locks: `starling keys {bucket} --type locks` lists them"));
        }
        page.blank();
        let facts = [("page:", &self.page), ("data and logs:", &self.kept), ("again:", &Some(self.command.clone()))];
        for (name, fact) in facts.into_iter().filter_map(|(name, fact)| Some((name, fact.as_ref()?))) {
            page.line(format!("{} {fact}", page.paint(name, Tone::Strong)));
        }
    }
}

/// The faults that an experiment would inject. They depend on `seed`, `nodes`, `duration_ms` and the selected faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct FaultScheduleReport {
    /// The seed of the experiment.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// The duration of the experiment.
    pub duration_ms: u64,
    /// The planned faults.
    pub steps: Vec<PlannedFault>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct PlannedFault {
    /// When the fault begins, since the start.
    pub from_ms: u64,
    /// When it ends.
    pub until_ms: u64,
    /// The name of the fault.
    pub fault: &'static str,
    /// A description of the fault.
    pub what: String,
}

impl FaultScheduleReport {
    pub fn new(seed: u64, duration: Duration, plan: FaultSchedule) -> FaultScheduleReport {
        let planned = |Step { from_ms, until_ms, action }: Step| PlannedFault {
            from_ms,
            until_ms,
            fault: action.fault().name(),
            what: action.to_string(),
        };
        let steps = plan.steps.into_iter().map(planned).collect();
        FaultScheduleReport { seed, nodes: plan.nodes, duration_ms: millis(duration), steps }
    }
}

impl Report for FaultScheduleReport {
    fn show(&self, page: &mut Page) {
        let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1e3);
        let duration = age(Duration::from_millis(self.duration_ms));
        page.line(format!("seed {}: {} nodes, {duration}", self.seed, self.nodes));
        page.blank();
        Table::of(&self.steps)
            .right("from", |step| seconds(step.from_ms))
            .right("until", |step| seconds(step.until_ms))
            .left("what", |step| step.what.clone())
            .show(page);
    }
}

#[derive(Serialize, JsonSchema)]
pub struct FaultsReport {
    /// All faults.
    faults: Vec<Choice>,
    /// All workloads.
    workloads: Vec<Choice>,
}

#[derive(Serialize, JsonSchema)]
struct Choice {
    /// As `chaos run` takes it.
    name: &'static str,
    /// A description.
    about: &'static str,
}

impl FaultsReport {
    pub fn all() -> FaultsReport {
        FaultsReport {
            faults: Fault::ALL.map(|fault| Choice { name: fault.name(), about: fault.about() }).into(),
            workloads: Workload::ALL.map(|workload| Choice { name: workload.name(), about: workload.about() }).into(),
        }
    }
}

impl Report for FaultsReport {
    fn show(&self, page: &mut Page) {
        let show = |title, choices: &[Choice], page: &mut Page| {
            Table::of(choices)
                .left(title, |it| Tone::Strong.cell(it.name))
                .left("", |it| it.about.to_owned())
                .show(page);
        };
        show("fault", &self.faults, page);
        page.blank();
        show("workload", &self.workloads, page);
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn plan() -> FaultScheduleReport {
        let duration = Duration::from_secs(10);
        FaultScheduleReport::new(
            7,
            duration,
            FaultSchedule::new(7, 5, duration, &[Fault::Kill, Fault::Partition].into()),
        )
    }

    pub fn done() -> ChaosReport {
        ChaosReport {
            finding: Finding::Broken,
            seed: 7,
            interrupted: false,
            elapsed_s: 60,
            renamed: vec!["n5: berlin".to_owned()],
            faults: 21,
            problems: vec!["n5 leaves: too few members are left".to_owned()],
            not_tried: vec!["wipe"],
            answered: 29_000,
            refused: 3,
            unknown: 1,
            strict_requests: 3_000,
            strict_answered: 2_900,
            availability: vec![AvailabilityDuring {
                fault: Some("kill"),
                reads: Some(99.98),
                reads_promised: Some(100.0),
                writes: Some(100.0),
                writes_promised: Some(100.0),
            }],
            unanswered: vec![Unanswered { why: "no node could serve it".to_owned(), reads: 3, writes: 1 }],
            acknowledged: 14_000,
            keys: 200,
            lost_with_disks: 2,
            missed: 3,
            lags: Vec::new(),
            destroyed: None,
            bank: None,
            program: None,
            promises: vec![TestedPromise {
                promise: "what an acknowledged delete had in its context stays deleted".to_owned(),
                tested: 1_200,
                broken: 1,
                excused: 2,
            }],
            violations: vec![BrokenPromise {
                assertion: "delete undone".to_owned(),
                key: Some("chaos/delete-3".to_owned()),
                what: "it is there again".to_owned(),
            }],
            command: "starling chaos run --seed 7".to_owned(),
            page: Some("out/index.html".to_owned()),
            kept: Some("/tmp/starling-x".to_owned()),
            left_behind: None,
            bucket_type: BucketType::Default,
        }
    }

    #[test]
    fn the_bank_report_claims_no_check_of_single_writes() {
        let audits = Audits { accounts: 20, total: 20_000, reads: 30, wrong_reads: 0, restores: 9, wrong_restores: 0 };
        let text = ChaosReport { bank: Some(BankReads::new(audits)), ..done() }.text();
        assert!(text.contains("14,000 transfers committed.") && !text.contains("were checked"), "{text}");
        assert!(text.contains("the prediction is for a single key"), "{text}");
    }

    #[test]
    fn the_verdict_comes_first() {
        let expected = "\
promises were broken
21 faults in 1m 0s; 29,000 of 29,004 requests were answered, and 2,900 of 3,000 others with strict quorums. 14,000 acknowledged writes and deletes on 200 keys were checked.
2 acknowledged writes lost with all the disks that held them: a higher --w stores more copies.
3 reads missed an earlier acknowledged write: the default quorums prevent this.
The nodes: n5: berlin.
not as planned: n5 leaves: too few members are left
not tried: wipe

during  reads answered  predicted  writes answered  predicted
kill           99.98 %   100.00 %         100.00 %   100.00 %
predicted from quorums and all faults at that time: fallbacks can answer more, and requests in flight at the start of a fault can fail
4 requests not answered: no node could serve it

tested  broken  excused  promise
 1,200       1        2  what an acknowledged delete had in its context stays deleted

delete undone: chaos/delete-3: it is there again

page: out/index.html
data and logs: /tmp/starling-x
again: starling chaos run --seed 7
";
        assert_eq!(done().text(), expected);
    }
}
