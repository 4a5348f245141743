//! A snapshot loses a watermark, and a crash does not (R34).

use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::rollback::{Watermark, WatermarkCheck};
use starling_storage::Store;

use crate::support::machine::{Machine, MemoryMachine, on_every_machine};
use crate::support::{EPOCH, block_on, open, our_keys, put};

on_every_machine![a_crash_keeps_the_count_of_concurrent_commits, saved_watermarks_of_peers_survive_a_crash];

fn write(store: &Store, first: u64) {
    std::thread::scope(|scope| {
        for (n, key) in (first..).zip(our_keys::<8>()) {
            scope.spawn(move || block_on(store.coordinate(EPOCH, key, put(n, "v"), None)).unwrap());
        }
    });
}

fn a_crash_keeps_the_count_of_concurrent_commits(machine: &dyn Machine) {
    let mut seen: Option<Watermark> = None;
    for round in 1..=5 {
        let store = open(machine.engine());
        assert_eq!(store.check_watermark(seen), Ok(WatermarkCheck::Kept(store.watermark())));
        let beyond = seen.map(|seen| Watermark { commits: seen.commits + 1, ..seen });
        assert!(beyond.is_none() || store.check_watermark(beyond) == Ok(WatermarkCheck::Lost));
        write(&store, 10 * round);
        seen = store.watermark();
    }
}

fn saved_watermarks_of_peers_survive_a_crash(machine: &dyn Machine) {
    let seen = Watermark { run: Run { directory: DirectoryId(102), counter: 3, nonce: 4 }, commits: 5 };
    let store = open(machine.engine());
    let own = store.watermark();
    store.witnessed(|witnessed| witnessed.advance(NodeId(2), seen));
    store.save_witnessed().unwrap();
    assert_eq!(store.watermark(), own, "idle nodes must not keep each other busy");
    drop(store);
    assert_eq!(open(machine.engine()).watermark_of(DirectoryId(102)), Some(seen));
}

#[test]
fn a_snapshot_of_a_running_store_has_lost_the_watermark_even_after_its_count_has_caught_up() {
    let machine = MemoryMachine::default();
    let store = open(machine.engine());
    let (before, snapshot) = (store.watermark(), MemoryMachine { disk: machine.disk.copy() });
    write(&store, 1);
    let (after, copy) = (store.watermark().unwrap(), open(snapshot.engine()));
    (1..=9).for_each(|round| write(&copy, 10 * round));
    assert!(copy.watermark().unwrap().commits > after.commits);
    assert_eq!(copy.check_watermark(Some(after)), Ok(WatermarkCheck::Lost));
    assert_eq!(copy.check_watermark(before), Ok(WatermarkCheck::Kept(copy.watermark())));
}
