use starling_core::name::ObjectKey;

use super::*;
use crate::kernel::network::LinkQuality;
use crate::kernel::time::SimTime;
use crate::scenario::{InjectedFault, PartitionShape, ScheduledFault};
use crate::workload::{self, Levels};

const SECOND: u64 = 1_000_000_000;

/// A scenario with these faults, each given with its start and end in seconds.
fn scenario(faults: impl IntoIterator<Item = (u64, u64, InjectedFault)>) -> Scenario {
    let schedule = |(number, (start, end, fault)): (usize, (u64, u64, InjectedFault))| ScheduledFault {
        number,
        start: SimTime(start * SECOND),
        duration: Duration::from_secs(end - start),
        fault,
    };
    Scenario {
        nodes: 5,
        members: 5,
        clients: 2,
        max_siblings: 100,
        link_quality: LinkQuality::HEALTHY,
        faults: faults.into_iter().enumerate().map(schedule).collect(),
        ..Scenario::from_seed(1, false)
    }
}

fn node(number: usize) -> HostId {
    HostId(number - 1)
}

fn pause(start: u64, end: u64, number: usize) -> (u64, u64, InjectedFault) {
    (start, end, InjectedFault::Pause { node: node(number) })
}

/// A default read that fails after a second.
fn read(start: u64) -> Request {
    Request {
        session: 0,
        key: ObjectKey::new(workload::bucket_name(workload::CARTS), "key").expect("a valid key"),
        during: start * SECOND..=(start + 1) * SECOND,
        timeout: FAILOVER,
        direct: None,
        is_repeated: false,
        levels: workload::DEFAULTS,
        access: Access::Read,
        failure: Some(Failure::Other),
        description: String::new(),
    }
}

fn write(start: u64) -> Request {
    Request { access: Access::Write, ..read(start) }
}

fn excuse_in(scenario: &Scenario, timeline: &Timeline, layouts: &[&[usize]], request: &Request) -> Option<Excuse> {
    Circumstances { scenario, timeline }.excuse(request, &placement(layouts))
}

/// The members are n1 to n4.
fn placement(layouts: &[&[usize]]) -> Placement {
    let layouts: BTreeSet<Vec<HostId>> =
        layouts.iter().map(|layout| layout.iter().copied().map(node).collect()).collect();
    let (known_primaries, is_changing) = (layouts.iter().flatten().copied().collect(), layouts.len() > 1);
    let members: BTreeSet<HostId> = (1..=4).map(node).collect();
    Placement { layouts, known_primaries, staying: members.clone(), members, is_changing, has_switched: false }
}

/// The primaries are n1 to n3.
fn excuse(scenario: &Scenario, request: &Request) -> Option<Excuse> {
    excuse_in(scenario, &Timeline::default(), &[&[1, 2, 3]], request)
}

#[test]
fn a_fault_excuses_nothing_before_it_begins_or_after_the_recovery() {
    let scenario = scenario([pause(10, 12, 1), pause(10, 12, 2)]);
    assert_eq!([5, 11, 16, 18].map(|at| excuse(&scenario, &read(at))), [None, Some(NO_QUORUM), Some(NO_QUORUM), None]);
}

#[test]
fn a_node_whose_stop_outlasts_its_fault_is_faulty_until_it_has_recovered() {
    let (scenario, mut timeline) =
        (scenario([(10, 11, InjectedFault::Restart { node: node(2) })]), Timeline::default());
    (10..=20).for_each(|at| timeline.node_stopping(node(2), SimTime(at * SECOND)));
    let excuses = [5, 22, 26].map(|at| excuse_in(&scenario, &timeline, &[&[1, 2]], &read(at)));
    assert_eq!(excuses, [None, Some(NO_QUORUM), None]);
}

#[test]
fn a_healthy_majority_of_the_primaries_must_answer_if_it_has_time() {
    let scenario = scenario([pause(10, 12, 3), pause(10, 12, 4)]);
    assert_eq!([read(11), write(11)].map(|request| excuse(&scenario, &request)), [None, None]);
    assert_eq!(excuse(&scenario, &Request { timeout: Duration::from_secs(1), ..read(11) }), Some(NO_TIME));
    let directly = |number| excuse(&scenario, &Request { direct: Some(node(number)), ..write(11) });
    assert_eq!([1, 3].map(directly), [None, Some(FAULTY_TARGET)]);
}

#[test]
fn a_fallback_replaces_a_primary_only_in_a_sloppy_write() {
    let scenario = scenario([pause(10, 12, 2)]);
    let of_pair = |request| excuse_in(&scenario, &Timeline::default(), &[&[1, 2]], &request);
    let levels = Levels { replicas: Level::Quorum, primaries: Level::SLOPPY };
    assert_eq!(of_pair(Request { levels, ..write(11) }), None);
    assert_eq!(of_pair(write(11)), Some(NO_QUORUM));
    for access in [Access::Read, Access::ReadThenWrite] {
        assert_eq!(of_pair(Request { levels, access, ..read(11) }), Some(NO_QUORUM));
    }
}

#[test]
fn a_faulty_node_with_hints_excuses_only_a_read_that_has_used_up_a_short_timeout() {
    let (scenario, mut timeline) = (scenario([pause(10, 20, 4)]), Timeline::default());
    let late = |seconds| Request {
        during: 11 * SECOND..=(11 + seconds) * SECOND,
        timeout: Duration::from_secs(seconds),
        ..read(11)
    };
    assert_eq!(excuse(&scenario, &late(2)), None);
    timeline.hints_held(node(4), SimTime(10 * SECOND));
    let excuses = [late(2), late(5), read(11)].map(|request| excuse_in(&scenario, &timeline, &[&[1, 2, 3]], &request));
    assert_eq!(excuses, [Some(SLOW_HOLDER), None, None]);
}

#[test]
fn a_limit_of_siblings_excuses_only_its_own_refusal() {
    let limited = Scenario { max_siblings: 3, ..scenario([]) };
    let refused = Request { failure: Some(Failure::TooManySiblings), ..write(5) };
    assert_eq!(excuse(&limited, &refused), Some(SIBLING_LIMIT));
    assert_eq!(excuse(&limited, &write(5)), None);
    assert_eq!(excuse(&scenario([]), &refused), None);
}

#[test]
fn a_lossy_network_excuses_only_the_requests_whose_hosts_lost_packets() {
    let lossy = Scenario { link_quality: LinkQuality { loss: 0.02, ..LinkQuality::HEALTHY }, ..scenario([]) };
    let mut timeline = Timeline::default();
    for (second, to) in [(5, 2), (5, 2), (10, 4), (10, 4)] {
        timeline.packet_lost((node(1), node(to)), SimTime(second * SECOND));
    }
    assert_eq!([5, 10].map(|at| excuse_in(&lossy, &timeline, &[&[1, 2, 3]], &write(at))), [Some(LOST_PACKETS), None]);
}

#[test]
fn a_ring_change_needs_a_quorum_in_each_layout_and_a_member_to_ask() {
    let change = InjectedFault::MembershipChange { joins: [].into(), leaves: [node(5)].into() };
    let scenario = scenario([(1, 60, change), pause(10, 12, 4)]);
    let moving = |request| excuse_in(&scenario, &Timeline::default(), &[&[1, 2], &[1, 4]], &request);
    assert_eq!([write(5), write(11)].map(moving), [None, Some(NO_QUORUM)]);
    assert_eq!(moving(Request { direct: Some(node(5)), ..write(5) }), Some(NO_MEMBER));
}

#[test]
fn a_node_that_lost_its_disk_is_faulty_until_it_has_its_data() {
    let wiped = scenario([(10, 11, InjectedFault::DiskWipe { node: node(2) }), pause(40, 41, 3)]);
    assert_eq!(excuse(&wiped, &read(40)), None);
    let mut timeline = Timeline::default();
    timeline.node_incomplete(node(2), SimTime(39 * SECOND));
    assert_eq!(excuse_in(&wiped, &timeline, &[&[1, 2, 3]], &read(40)), Some(NO_QUORUM));
}

#[test]
fn only_a_write_that_needs_its_first_primary_may_be_refused_while_that_node_stalls() {
    let during_stall = |number, access, start| {
        let stalled = scenario([(10, 15, InjectedFault::WriteStall { nodes: [node(number)].into() })]);
        excuse(&stalled, &Request { access, ..write(start) })
    };
    assert_eq!(during_stall(1, Access::AtFirstPrimary, 11), Some(STALLED));
    assert_eq!(during_stall(1, Access::AtFirstPrimary, 16), None);
    assert_eq!(during_stall(2, Access::AtFirstPrimary, 11), None);
    assert_eq!(during_stall(1, Access::Write, 11), None);
}

#[test]
fn cut_links_excuse_only_between_primaries_and_if_no_single_node_is_to_blame() {
    let during_cut = |pairs: &[(usize, usize)]| {
        let cuts = pairs.iter().map(|(from, to)| (node(*from), node(*to))).collect();
        let cut = InjectedFault::Partition { shape: PartitionShape::OneNode, cuts, period: None };
        excuse(&scenario([(10, 12, cut)]), &read(11))
    };
    assert_eq!(during_cut(&[(1, 2), (2, 1), (3, 2)]), None);
    assert_eq!(during_cut(&[(1, 4), (2, 5)]), None);
    assert_eq!(during_cut(&[(1, 2), (3, 4)]), Some(BAD_LINKS));
}

#[test]
fn silent_connections_excuse_only_until_there_are_new_ones() {
    let silent =
        |to| scenario([(10, 10, InjectedFault::SilentConnections { links: [(node(2), to)].into(), only: None })]);
    assert_eq!([11, 14].map(|at| excuse(&silent(node(1)), &read(at))), [Some(BAD_LINKS), None]);
    let of_client = silent(scenario([]).client_host(0));
    let directly = |start, number| Request { direct: Some(node(number)), ..write(start) };
    assert_eq!(excuse(&of_client, &directly(10, 2)), Some(FAULTY_TARGET));
    for request in [directly(11, 2), directly(10, 1), write(10), Request { session: 1, ..directly(10, 2) }] {
        assert_eq!(excuse(&of_client, &request), None, "{request:?}");
    }
}

#[test]
fn one_faulty_node_excuses_a_scan_only_with_two_replicas() {
    let (scenario, scan) = (scenario([pause(10, 12, 3)]), Request { access: Access::Scan, ..read(11) });
    assert_eq!(excuse(&scenario, &scan), None);
    assert_eq!(excuse_in(&scenario, &Timeline::default(), &[&[1, 2]], &scan), Some(SCAN));
}

#[test]
fn a_fault_of_another_region_excuses_only_the_writes_that_wait_for_regions_meanwhile() {
    let (scenarios, timeline) = ([scenario([]), scenario([pause(10, 12, 1)])], Timeline::default());
    let all = scenarios
        .each_ref()
        .map(|scenario| (Circumstances { scenario, timeline: &timeline }, placement(&[&[1, 2, 3]])));
    let across = |start, waits| {
        let request = Request {
            access: Access::AcrossRegions { waits, is_sent_twice: false, reads: false },
            direct: Some(node(1)),
            ..write(start)
        };
        regions::excuse(&request, 0, &all)
    };
    assert_eq!([across(11, true), across(11, false), across(30, true)], [Some(regions::OTHER_REGION), None, None]);
}

#[test]
fn a_write_must_be_refused_once_all_nodes_know_that_it_lacks_primaries() {
    let scenario = scenario([(5, 14, InjectedFault::Kill { node: node(2) })]);
    let scenario = Scenario { setup: Duration::ZERO, load: Duration::from_secs(30), ..scenario };
    let around = Circumstances { scenario: &scenario, timeline: &Timeline::default() };
    assert_eq!([7, 11, 13].map(|at| around.lacks_primaries(&write(at), &placement(&[&[1, 2]]))), [false, true, false]);
    assert!(!around.lacks_primaries(&write(11), &placement(&[&[1, 2, 3]])));
}

#[test]
fn a_forgotten_or_concurrent_write_needs_a_cause() {
    use super::uncertain_writes::{BUSY_KEY, OLD_RETRY, PLAIN_RIVAL, TWO_COORDINATORS};

    let scenario = scenario([pause(10, 12, 1)]);
    let around = Circumstances { scenario: &scenario, timeline: &Timeline::default() };
    let excuse = |request, all: &[Request]| around.excuse_of_uncertain(&request, &placement(&[&[1, 2, 3]]), all);
    let conditional =
        |start| Request { access: Access::AtFirstPrimary, failure: Some(Failure::Concurrent), ..write(start) };
    assert_eq!(excuse(conditional(5), &[conditional(5), read(5), write(1)]), None);
    assert_eq!(excuse(conditional(5), &[write(5)]), Some(PLAIN_RIVAL));
    assert_eq!(excuse(conditional(11), &[]), Some(TWO_COORDINATORS));

    let forgotten = |start| Request { failure: Some(Failure::Forgotten), ..write(start) };
    assert_eq!([5, 11].map(|at| excuse(forgotten(at), &[])), [None, Some(OLD_RETRY)]);
    let young = || Request { during: 11 * SECOND..=11 * SECOND + 1, ..forgotten(11) };
    assert_eq!([7, 8].map(|writes| excuse(young(), &vec![write(11); writes])), [None, Some(BUSY_KEY)]);
}
