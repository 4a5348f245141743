use starling_core::ids::{DirectoryId, Run as NodeRun};
use starling_core::settings::SettingsChecksum;
use tokio::time::Instant;

use super::*;
use crate::announcement::{HintTargets, ShortText, Standing};

const PATIENCE: Duration = Duration::from_secs(2);
const ROUND: Duration = Duration::from_millis(250);

/// A fake of chitchat's state: the known runs, their announcements, and whether they are alive.
struct FakeChitchat {
    builder: ViewBuilder,
    now: Instant,
    runs: BTreeMap<ChitchatId, (NodeState, bool)>,
}

impl FakeChitchat {
    /// The view belongs to node 1.
    fn new() -> FakeChitchat {
        let now = Instant::now();
        let own = id(1, 5, 7001);
        let builder = ViewBuilder::new(own.clone(), PATIENCE, now);
        let mut chitchat = FakeChitchat { builder, now, runs: BTreeMap::new() };
        chitchat.add(&own, Some("n1"), true);
        chitchat
    }

    fn add(&mut self, id: &ChitchatId, name: Option<&str>, alive: bool) {
        let mut state = NodeState::for_test();
        for (key, value) in name.map(announcement).iter().flat_map(encoding::encode) {
            state.set(key, value);
        }
        self.runs.insert(id.clone(), (state, alive));
    }

    fn set_alive(&mut self, id: &ChitchatId, alive: bool) {
        self.runs.get_mut(id).unwrap().1 = alive;
    }

    fn view_after(&mut self, elapsed: Duration) -> View {
        self.now += elapsed;
        let nodes = self.runs.iter().map(|(id, (state, alive))| ChitchatNode { id, state, alive: *alive });
        self.builder.update(self.now, nodes)
    }

    /// Updates the view every round, and returns the last one.
    fn run_for(&mut self, duration: Duration) -> View {
        let end = self.now + duration - ROUND;
        while self.now < end {
            self.view_after(ROUND);
        }
        self.view_after(ROUND)
    }
}

fn id(node: u64, generation: u64, port: u16) -> ChitchatId {
    ChitchatId::new(NodeId(node).to_string(), generation, ([127, 0, 0, 1], port).into())
}

fn announcement(name: &str) -> Announcement {
    Announcement {
        name: name.parse().unwrap(),
        zone: "z1".parse().unwrap(),
        run: NodeRun { directory: DirectoryId(1), counter: 1, nonce: 1 },
        address: format!("{name}:7400").parse().unwrap(),
        protocol: 1..=1,
        features: 0,
        build: ShortText::new("test"),
        cluster: None,
        layout: None,
        log: None,
        hints_for: HintTargets::none(),
        is_rebuilding: false,
        catalog: None,
        is_drained: false,
        settings: SettingsChecksum(0),
        standing: Standing::Serving,
    }
}

#[test]
fn the_first_view_contains_the_node_itself() {
    let mut chitchat = FakeChitchat::new();
    let view = chitchat.view_after(ROUND);
    assert!(view.is_alive(NodeId(1)));
    assert_eq!(view.peer(NodeId(1)).unwrap().announcement.name.as_str(), "n1");
    assert!(!view.is_alive(NodeId(2)), "unknown");
}

#[test]
fn the_view_stays_equal_while_nothing_happens() {
    let mut chitchat = FakeChitchat::new();
    chitchat.add(&id(2, 1, 7002), Some("n2"), true);
    let before = chitchat.view_after(ROUND);
    let after = chitchat.run_for(PATIENCE * 20);
    assert_eq!(before, after);
    let same = |node| Arc::ptr_eq(&before.peers[&node].announcement, &after.peers[&node].announcement);
    assert!(same(NodeId(1)) && same(NodeId(2)), "an announcement is decoded once");
}

#[test]
fn a_silent_node_is_dead_from_that_moment() {
    let mut chitchat = FakeChitchat::new();
    let n2 = id(2, 1, 7002);
    chitchat.add(&n2, Some("n2"), true);
    chitchat.view_after(ROUND);
    chitchat.set_alive(&n2, false);
    let view = chitchat.view_after(ROUND);
    assert!(!view.is_alive(NodeId(2)));
    assert_eq!(view.peers[&NodeId(2)].since, chitchat.now);
    assert_eq!(view.live().count(), 1);
}

#[test]
fn a_node_that_chitchat_forgets_leaves_the_view() {
    let mut chitchat = FakeChitchat::new();
    let n2 = id(2, 1, 7002);
    chitchat.add(&n2, Some("n2"), false);
    assert!(chitchat.view_after(ROUND).peer(NodeId(2)).is_some());
    chitchat.runs.remove(&n2);
    assert!(chitchat.view_after(ROUND).peer(NodeId(2)).is_none());
}

#[test]
fn a_restart_replaces_the_old_run_and_is_no_conflict() {
    let mut chitchat = FakeChitchat::new();
    let (before, after) = (id(2, 8, 7002), id(2, 9, 7002));
    chitchat.add(&before, Some("n2"), true);
    chitchat.view_after(ROUND);
    chitchat.add(&after, Some("n2"), true);
    let view = chitchat.run_for(PATIENCE);
    assert_eq!(view.peers[&NodeId(2)].run.generation, 9, "the old run still counts as alive");
    chitchat.set_alive(&before, false);
    let view = chitchat.run_for(PATIENCE * RESTART * 2);
    assert_eq!(view.peers[&NodeId(2)].run.generation, 9);
    assert_eq!(view.conflicts, []);
}

/// A new directory has been registered for n2, and then the node with the old directory was started again.
#[test]
fn a_run_that_may_serve_wins_over_a_later_one_that_may_not() {
    let mut chitchat = FakeChitchat::new();
    let (registered, excluded) = (id(2, 8, 7002), id(2, 9, 7003));
    chitchat.add(&registered, Some("n2"), true);
    chitchat.add(&excluded, None, true);
    let retired = Announcement { standing: Standing::Retired { reason: ShortText::new("why") }, ..announcement("n2") };
    for (key, value) in encoding::encode(&retired) {
        chitchat.runs.get_mut(&excluded).unwrap().0.set(key, value);
    }
    assert_eq!(chitchat.view_after(ROUND).peers[&NodeId(2)].run.generation, 8);
    chitchat.set_alive(&registered, false);
    assert_eq!(chitchat.view_after(ROUND).peers[&NodeId(2)].run.generation, 9);
}

#[test]
fn the_latest_of_several_dead_runs_counts() {
    let mut chitchat = FakeChitchat::new();
    chitchat.add(&id(2, 8, 7002), Some("n2"), false);
    chitchat.add(&id(2, 9, 7002), Some("n2"), false);
    assert_eq!(chitchat.view_after(ROUND).peers[&NodeId(2)].run.generation, 9);
}

#[test]
fn a_live_run_wins_over_a_dead_one_with_a_higher_generation() {
    let mut chitchat = FakeChitchat::new();
    chitchat.add(&id(2, 1, 7002), Some("n2"), true);
    chitchat.add(&id(2, 9, 7002), Some("n2"), false);
    let view = chitchat.view_after(ROUND);
    assert!(view.is_alive(NodeId(2)));
    assert_eq!(view.peers[&NodeId(2)].run.generation, 1);
}

#[test]
fn two_live_runs_with_one_generation_are_a_conflict_immediately() {
    let mut chitchat = FakeChitchat::new();
    chitchat.add(&id(2, 8, 7002), Some("n2"), true);
    chitchat.add(&id(2, 8, 7003), Some("n2"), true);
    let view = chitchat.view_after(ROUND);
    let run = |port| GossipRun { generation: 8, gossip: ([127, 0, 0, 1], port).into() };
    assert_eq!(view.conflicts, [Conflict::Runs { node: NodeId(2), runs: vec![run(7002), run(7003)] }]);
}

#[test]
fn an_old_run_that_stays_alive_becomes_a_conflict() {
    let mut chitchat = FakeChitchat::new();
    chitchat.add(&id(2, 8, 7002), Some("n2"), true);
    chitchat.add(&id(2, 9, 7003), Some("n2"), true);
    assert_eq!(chitchat.run_for(PATIENCE * RESTART).conflicts, []);
    let view = chitchat.run_for(PATIENCE);
    assert!(matches!(view.conflicts[..], [Conflict::Runs { node: NodeId(2), .. }]), "{:?}", view.conflicts);
}

#[test]
fn a_copy_of_this_node_does_not_replace_it_in_its_own_view() {
    let mut chitchat = FakeChitchat::new();
    chitchat.add(&id(1, 6, 7009), Some("n1"), true);
    let view = chitchat.run_for(PATIENCE * (RESTART + 1));
    assert_eq!(view.peers[&NodeId(1)].run.generation, 5);
    assert!(matches!(view.conflicts[..], [Conflict::Runs { node: NodeId(1), .. }]));
}

#[test]
fn two_nodes_with_one_name_are_a_conflict_while_both_are_alive() {
    let mut chitchat = FakeChitchat::new();
    let wiped = id(2, 8, 7002);
    chitchat.add(&wiped, Some("n2"), true);
    chitchat.add(&id(3, 1, 7003), Some("n2"), true);
    let view = chitchat.view_after(ROUND);
    let name: starling_core::name::NodeName = "n2".parse().unwrap();
    assert_eq!(view.conflicts, [Conflict::Name { name: name.clone(), nodes: vec![NodeId(2), NodeId(3)] }]);
    assert_eq!(view.describe(&view.conflicts[0]), "several nodes are named n2: at n2:7400, n2:7400");
    chitchat.set_alive(&wiped, false);
    let view = chitchat.view_after(ROUND);
    assert_eq!(view.conflicts, []);
    assert_eq!(view.by_name(&name).unwrap().node, NodeId(3));
}

#[test]
fn a_node_is_no_peer_until_its_announcement_has_arrived() {
    let mut chitchat = FakeChitchat::new();
    let n2 = id(2, 1, 7002);
    chitchat.add(&n2, None, true);
    let view = chitchat.view_after(ROUND);
    assert!(view.peer(NodeId(2)).is_none());
    assert_eq!(view.unreadable[&NodeId(2)], Unreadable::Missing("v1.name"));
    chitchat.add(&n2, Some("n2"), true);
    let view = chitchat.view_after(ROUND);
    assert!(view.is_alive(NodeId(2)) && view.unreadable.is_empty());
}

#[test]
fn a_node_with_a_malformed_announcement_is_unreadable_and_no_peer() {
    let mut chitchat = FakeChitchat::new();
    let n2 = id(2, 1, 7002);
    chitchat.add(&n2, Some("n2"), true);
    chitchat.runs.get_mut(&n2).unwrap().0.set("v1.standing", "dancing");
    let view = chitchat.view_after(ROUND);
    assert!(view.peer(NodeId(2)).is_none());
    let value = ShortText::new("dancing");
    assert_eq!(view.unreadable[&NodeId(2)], Unreadable::Malformed { key: "v1.standing", value });
}

#[test]
fn an_id_that_is_not_a_node_id_is_ignored() {
    let mut chitchat = FakeChitchat::new();
    let address = ([127, 0, 0, 1], 7002).into();
    for id in ["n2", "2", "+000000000000002", "00000000000000002"] {
        chitchat.add(&ChitchatId::new(id, 1, address), Some("n2"), true);
    }
    let view = chitchat.view_after(ROUND);
    assert_eq!(view.peers.len(), 1);
    assert!(view.unreadable.is_empty() && view.conflicts.is_empty());
}

#[test]
fn live_holders_of_hints_are_found_without_the_target_itself() {
    let mut chitchat = FakeChitchat::new();
    let (n2, n3, n4) = (id(2, 1, 7002), id(3, 1, 7003), id(4, 1, 7004));
    for (holder, name, hints) in [(&n2, "n2", "0000000000000005"), (&n3, "n3", "*"), (&n4, "n4", "*")] {
        chitchat.add(holder, Some(name), true);
        chitchat.runs.get_mut(holder).unwrap().0.set("v1.hints", hints);
    }
    chitchat.set_alive(&n4, false);
    let view = chitchat.view_after(ROUND);
    assert_eq!(view.holders_of_hints_for(NodeId(5)), [NodeId(2), NodeId(3)]);
    assert_eq!(view.holders_of_hints_for(NodeId(3)), []);
}

#[test]
fn after_a_pause_of_this_process_other_nodes_get_time_to_be_heard() {
    let mut chitchat = FakeChitchat::new();
    let (n2, n3) = (id(2, 1, 7002), id(3, 1, 7003));
    chitchat.add(&n2, Some("n2"), true);
    chitchat.add(&n3, Some("n3"), true);
    chitchat.view_after(ROUND);
    // After the pause, chitchat has heard of no node for a while.
    chitchat.set_alive(&n2, false);
    chitchat.set_alive(&n3, false);
    let view = chitchat.view_after(PATIENCE * 3);
    assert!(view.is_alive(NodeId(2)) && view.is_alive(NodeId(3)));
    chitchat.set_alive(&n2, true);
    let view = chitchat.run_for(PATIENCE);
    assert!(view.is_alive(NodeId(2)), "it was alive all the time");
    assert!(!view.is_alive(NodeId(3)), "it died during the pause");
}

#[test]
fn a_process_that_pauses_again_and_again_still_detects_dead_nodes() {
    let mut chitchat = FakeChitchat::new();
    let n2 = id(2, 1, 7002);
    chitchat.add(&n2, Some("n2"), true);
    chitchat.view_after(ROUND);
    chitchat.set_alive(&n2, false);
    chitchat.view_after(PATIENCE);
    assert!(!chitchat.view_after(PATIENCE).is_alive(NodeId(2)));
}

#[test]
fn a_run_that_is_not_alive_yet_differs_from_a_dead_one() {
    let (mut chitchat, n2) = (FakeChitchat::new(), id(2, 1, 7002));
    chitchat.add(&n2, Some("n2"), false);
    let states = [false, true, false].map(|alive| {
        chitchat.set_alive(&n2, alive);
        chitchat.view_after(ROUND).peer(NodeId(2)).map(|peer| (peer.alive, peer.was_alive)).unwrap()
    });
    assert_eq!(states, [(false, false), (true, true), (false, true)]);
}
