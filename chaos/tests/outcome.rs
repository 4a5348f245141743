//! The figures and the HTML report of an outcome.

use starling_chaos::experiment::Target;
use starling_chaos::forecast::Forecast;
use starling_chaos::outcome::{
    Audits, FORMAT, Injection, InjectionState, Judgement, TimelineOperation, ViolationReport,
};
use starling_chaos::plan::{Action, NodeNumber, RegionNumber, Step};
use starling_chaos::{Experiment, Fault, FaultSchedule, Finding, Outcome, SecondStats, StrictRequests, Workload, page};
use starling_checker::{RangeHistory, RangeRead, Row};

fn experiment() -> Experiment {
    let default = || "default".to_owned();
    Experiment {
        seed: 1,
        target: Target::Own,
        nodes: 5,
        regions: None,
        round_trip: None,
        duration_ms: 5_000,
        faults: [Fault::Kill].into(),
        workload: Workload::Register,
        r: default(),
        pr: default(),
        w: default(),
        pw: default(),
        last_write_wins: false,
        split_clients: false,
        rate: 20,
        program: Vec::new(),
    }
}

/// An outcome of five seconds, with one node down in the second and third second.
fn outcome() -> Outcome {
    let step = Step { from_ms: 1_000, until_ms: 3_000, action: Action::Kill { node: NodeNumber(2) } };
    let state = InjectionState::Ended { from_ms: 1_040, until_ms: 2_990 };
    let calm = SecondStats { reads: 10, writes: 10, ..SecondStats::default() };
    let degraded = SecondStats { reads: 8, failed_reads: 2, writes: 9, unknown_writes: 1, ..SecondStats::default() };
    let (all, most) = (Forecast { reads: 1000, writes: 1000 }, Forecast { reads: 700, writes: 1000 });
    Outcome {
        format: FORMAT,
        build: "0.1.0".to_owned(),
        began_at: 0,
        experiment: experiment(),
        plan: FaultSchedule { nodes: 5, all_nodes: 5, steps: vec![step] },
        injections: vec![Injection { step: 0, state, problem: None }],
        interrupted: false,
        seconds: vec![calm.clone(), degraded.clone(), degraded, calm.clone(), calm],
        strict: StrictRequests::default(),
        unanswered: Vec::new(),
        forecasts: vec![all, most, most, all, all],
        node_timelines: Vec::new(),
        lags: Vec::new(),
        destruction: None,
        judgement: Judgement { passed: true, operations: 100, keys: 5, acknowledged: 48, ..Judgement::without_data() },
        kept: None,
        left_behind: None,
        program: None,
    }
}

#[test]
fn availability_is_reported_for_each_fault_with_the_forecast() {
    let availability = outcome().availability();
    let shares: Vec<_> = availability
        .iter()
        .map(|phase| (phase.fault, phase.reads.seen(), phase.reads.predicted(), phase.writes.seen()))
        .collect();
    assert_eq!(
        shares,
        [(None, Some(100.0), Some(100.0), Some(100.0)), (Some(Fault::Kill), Some(80.0), Some(70.0), Some(90.0))]
    );
}

#[test]
fn without_faults_or_acknowledged_writes_there_is_no_finding() {
    assert_eq!(outcome().finding(), Finding::Kept);
    let mut failed = outcome();
    failed.injections[0].problem = Some("n2 was down already".to_owned());
    assert_eq!(failed.finding(), Finding::Nothing);
    let mut silent = outcome();
    silent.judgement.acknowledged = 0;
    assert_eq!(silent.finding(), Finding::Nothing);
    let mut exited = outcome();
    exited.judgement.add_exited_node("n2");
    assert_eq!(exited.finding(), Finding::Broken);
}

#[test]
fn a_workload_with_ranges_needs_a_successful_range_and_a_successful_query() {
    let mut outcome = outcome();
    outcome.experiment.workload = Workload::Ordered;
    for (ranges, queries, finding) in [(0, 1, Finding::Nothing), (1, 0, Finding::Nothing), (1, 1, Finding::Kept)] {
        (outcome.judgement.ranges, outcome.judgement.queries) = (ranges, queries);
        assert_eq!(outcome.finding(), finding);
    }
}

#[test]
fn a_table_needs_a_success_of_each_operation() {
    let mut outcome = outcome();
    outcome.experiment.workload = Workload::Tables;
    assert_eq!(outcome.finding(), Finding::Kept);
    outcome.judgement.untested.push("UpdateItem".to_owned());
    assert_eq!(outcome.finding(), Finding::Nothing);
    assert_eq!(outcome.problems(), ["no UpdateItem succeeded under load"]);
}

#[test]
fn the_bank_needs_a_read_besides_the_final_read() {
    let mut outcome = outcome();
    for (reads, finding) in [(1, Finding::Nothing), (2, Finding::Kept)] {
        outcome.judgement.bank =
            Some(Audits { accounts: 3, total: 30, reads, wrong_reads: 0, restores: 0, wrong_restores: 0 });
        assert_eq!(outcome.finding(), finding);
    }
}

#[test]
fn a_final_range_can_break_a_promise_but_does_not_count_as_a_range_under_load() {
    let mut outcome = outcome();
    let rows = vec![Row { term: None, key: "ghost".to_owned(), values: Vec::new() }];
    let reads = vec![RangeRead { invoked: 1, ended: 2, rows, is_finished: true, ..RangeRead::default() }];
    outcome.judgement.add_ranges(&RangeHistory { reads, ..RangeHistory::default() });
    assert_eq!((outcome.finding(), outcome.judgement.ranges), (Finding::Broken, 0));
    assert!(page(&outcome).contains("ghost is out of bounds"));
}

#[test]
fn the_short_bar_of_a_destroyed_region_has_a_label() {
    let mut outcome = outcome();
    outcome.seconds.resize(600, SecondStats::default());
    outcome.plan.steps[0].action = Action::DestroyRegion { region: RegionNumber(2) };
    assert!(page(&outcome).contains("region r2 is destroyed</text>"));
}

#[test]
fn the_page_shows_the_operations_on_the_key_of_a_violation() {
    let mut outcome = outcome();
    assert!(!page(&outcome).contains("culprit\""));
    let operation = |number: &str, from_us, is_culprit| TimelineOperation {
        number: number.to_owned(),
        from_us,
        until_us: from_us + 900,
        is_culprit,
        what: format!("put <v{from_us}>, acknowledged"),
    };
    outcome.judgement.passed = false;
    outcome.judgement.violations.push(ViolationReport {
        assertion: "acknowledged write lost".to_owned().into(),
        key: Some("carts/mia".to_owned()),
        what: "v1 is on no replica".to_owned(),
        timeline: "#1 put v1".to_owned(),
        operations: vec![operation("#1", 1_000, true), operation("#2", 5_000, false)],
    });
    let page = page(&outcome);
    let rows = |class: &str| page.matches(&format!("rect class=\"{class}\"")).count();
    assert_eq!((rows("culprit"), rows("operation")), (1, 1), "{page}");
    assert!(page.contains("carts/mia") && page.contains("put &lt;v1000&gt;"), "{page}");
}
