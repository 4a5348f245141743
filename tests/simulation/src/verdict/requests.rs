//! Checks that requests have ended by their deadline, and have succeeded or failed where they had to.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Evidence, Verdict};
use crate::availability::{self, Access, Circumstances, Failure, Placement, Request};
use crate::kernel::network::HostId;
use crate::kernel::time::SimTime;
use crate::names::Names;
use crate::summary::TestCount;
use crate::transcript::Transcript;
use crate::witness::{Invariant, Violation};
use crate::workload::{ClientOperation, OperationKind, RequestMode};

/// How much longer than its deadline an operation may take: some ticks of the simulation.
const DEADLINE_TOLERANCE: Duration = Duration::from_millis(100);

const REJECTION: &str = "rejection of an invalid request";
const NOTHING_STORED: &str = "no trace of a refused write";
const EARLY_REFUSAL: &str = "early refusal of a write that lacks primaries";
const DURING_CHANGE: &str = "success of any request while the ring changes";
const DURING_FAULT: &str = "success of any request while a host is faulty";

pub fn requirements() -> impl Iterator<Item = &'static str> {
    Request::REQUIREMENTS.into_iter().chain([REJECTION, NOTHING_STORED, EARLY_REFUSAL, DURING_CHANGE, DURING_FAULT])
}

impl Verdict {
    pub(super) fn check_requests(&mut self, region: &Evidence<'_>, regions: &[Evidence<'_>], transcript: &Transcript) {
        let Evidence { done, outcome, .. } = region;
        let plain: Vec<Request> = done.iter().map(Request::of_plain).collect();
        for (done, request) in done.iter().zip(&plain) {
            let problem = match done.mode {
                RequestMode::ForeignContext => self.check_rejection(request),
                _ => self.check_success(request, &plain, region, regions),
            };
            let stored =
                self.check_not_stored(done, region).or_else(|| self.check_early_refusal(done, request, region));
            for problem in overdue(done).into_iter().chain(problem).chain(stored) {
                self.report_request(request, &problem, transcript);
            }
        }
        for requests in [&outcome.typed_requests, &outcome.strict.requests] {
            for request in requests {
                if let Some(problem) = self.check_success(request, requests, region, regions) {
                    self.report_request(request, &problem, transcript);
                }
            }
        }
    }

    fn check_rejection(&mut self, request: &Request) -> Option<String> {
        let is_accepted = request.failure.is_none();
        *self.tested.entry(REJECTION).or_default() += TestCount { tested: 1, violated: is_accepted.into(), excused: 0 };
        is_accepted.then(|| "succeeded with the context of another key".to_owned())
    }

    fn check_not_stored(&mut self, done: &ClientOperation, region: &Evidence<'_>) -> Option<String> {
        let OperationKind::Write { request, result, .. } = &done.kind else { return None };
        if !result.is_refused() {
            return None;
        }
        let stored = region.witness.last_applied(&done.key, *request);
        *self.tested.entry(NOTHING_STORED).or_default() +=
            TestCount { tested: 1, violated: stored.is_some().into(), excused: 0 };
        stored.map(|at| format!("was refused ({result}), but was stored at {at} s"))
    }

    /// Checks that a healthy node stores no write whose primaries have long been down.
    fn check_early_refusal(
        &mut self,
        done: &ClientOperation,
        write: &Request,
        region: &Evidence<'_>,
    ) -> Option<String> {
        let OperationKind::Write { request, .. } = &done.kind else { return None };
        let Evidence { scenario, witness, names, .. } = region;
        let stored = witness.coordinators.get(request).copied();
        let during = done.invoked..=stored.map_or(done.ended, |(_, at)| at.0);
        let placement = witness.placement(&done.key, &during);
        let write = Request { during, ..write.clone() };
        let around = Circumstances { scenario, timeline: &witness.timeline };
        let is_healthy = stored.is_none_or(|(node, _)| !around.faulty_hosts(&write).contains(&node));
        if !is_healthy || !around.lacks_primaries(&write, &placement) {
            return None;
        }
        *self.tested.entry(EARLY_REFUSAL).or_default() +=
            TestCount { tested: 1, violated: stored.is_some().into(), excused: 0 };
        stored.map(|(node, at)| format!("was stored by {} at {at} s, although it lacked primaries", names.host(node)))
    }

    fn check_success(
        &mut self,
        request: &Request,
        of_same_kind: &[Request],
        region: &Evidence<'_>,
        regions: &[Evidence<'_>],
    ) -> Option<String> {
        let all = regions.iter().map(|Evidence { scenario, witness, .. }| {
            (Circumstances { scenario, timeline: &witness.timeline }, witness.placement(&request.key, &request.during))
        });
        let (all, home) = (all.collect::<Vec<_>>(), region.scenario.region_number().unwrap_or(0));
        let (around, placement) = &all[home];
        let (excuse, faulty) = (availability::excuse(request, home, &all), around.faulty_hosts(request));
        let has_faulty_primary = !faulty.is_disjoint(&placement.known_primaries)
            || (request.access == Access::WithIntents && !faulty.is_empty());
        let excuse =
            excuse.or_else(|| availability::excuse_by_budget(request, of_same_kind).filter(|_| has_faulty_primary));
        let (at_target, target_placement) = &all[request.direct.and_then(HostId::region).unwrap_or(home)];
        let excuse = excuse.or_else(|| at_target.excuse_of_uncertain(request, target_placement, of_same_kind));
        let is_violated = request.failure.is_some() && excuse.is_none();
        if let Some(excuse) = excuse {
            excuse.count_if(request.failure.is_some());
        }
        let count = TestCount { tested: 1, violated: is_violated.into(), excused: excuse.is_some().into() };
        let rows = [placement.is_changing.then_some(DURING_CHANGE), (!faulty.is_empty()).then_some(DURING_FAULT)];
        for row in rows.into_iter().flatten().chain([request.requirement()]) {
            *self.tested.entry(row).or_default() += count;
        }
        is_violated.then(|| describe_failure(region.names, request, target_placement, &at_target.faulty_hosts(request)))
    }

    fn report_request(&mut self, request: &Request, problem: &str, transcript: &Transcript) {
        let (client, sent) = (request.session + 1, SimTime(*request.during.start()));
        let what = transcript.tagged(&format!("{}, sent by c{client} at {sent} s, {problem}", request.description));
        let invariant = Invariant::Liveness;
        *self.violation_counts.entry(invariant).or_insert(0) += 1;
        self.violations.push(Violation { at: SimTime(*request.during.end()), invariant, what });
    }
}

fn overdue(done: &ClientOperation) -> Option<String> {
    let late = Duration::from_nanos(done.ended.saturating_sub(done.deadline));
    (late > DEADLINE_TOLERANCE).then(|| format!("ended {late:?} after its deadline"))
}

fn describe_failure(names: &Names, request: &Request, placement: &Placement, faulty: &BTreeSet<HostId>) -> String {
    let list = |hosts: &Vec<HostId>| hosts.iter().map(|host| names.host(*host)).collect::<Vec<_>>().join(" ");
    let primaries = placement.layouts.iter().map(list).collect::<Vec<_>>().join(", and ");
    let faulty = if faulty.is_empty() { "none".to_owned() } else { list(&faulty.iter().copied().collect()) };
    let at = request.direct.map(|node| format!(" at {}", names.host(node))).unwrap_or_default();
    let change = if placement.is_changing { " during a ring change" } else { "" };
    let error = match request.failure {
        Some(Failure::Forgotten) => " as forgotten",
        Some(Failure::Concurrent) => " as concurrent",
        _ => "",
    };
    format!("failed{error}{at}{change} without an excuse (primaries: {primaries}; faulty hosts: {faulty})")
}
