//! A model of R54: one node caches a definition, while another node deletes the table.
#![cfg(debug_assertions)]

use std::time::Instant;

use starling_core::fault::{Fault, switch_on};
use starling_core::wall::WallTime;
use starling_dynamodb::catalog::{ChangeId, Entry, LEASE, LEASE_WAIT, Leases};
use starling_dynamodb::table::{Table, TableChange, TableId};

const TICKS: u32 = 16;
const TABLE: &[u8] = br#"{
    "TableName": "pets",
    "BillingMode": "PAY_PER_REQUEST",
    "AttributeDefinitions": [{"AttributeName": "p", "AttributeType": "S"}],
    "KeySchema": [{"AttributeName": "p", "KeyType": "HASH"}]
}"#;

/// The node gets a request at each tick. The result of each of its reads arrives after `delay` ticks.
fn answers_after_the_name_is_free(marked_at: u32, delay: u32) -> bool {
    let table = Table::from_request(TABLE, TableId(1)).expect("the table is valid");
    let (name, start) = (table.name.clone(), Instant::now());
    let time = |tick: u32| start + LEASE / 4 * tick;
    let (mut entry, mut leases, mut reads) = (Entry::default(), Leases::default(), Vec::<(u32, Entry)>::new());
    entry.apply(&name, &TableChange::Create(Box::new(table)), ChangeId(1)).expect("the name is free");
    for tick in 0..3 * TICKS {
        if tick == marked_at {
            entry.apply(&name, &TableChange::Delete, ChangeId(2)).expect("the table exists");
        }
        if time(tick) >= time(marked_at) + LEASE_WAIT {
            entry.finish_deletion(TableId(1), WallTime(0));
        }
        for (begun, found) in reads.extract_if(.., |(begun, _)| *begun + delay <= tick) {
            leases.grant(&name, found, time(begun));
        }
        match leases.get(&name, time(tick)) {
            Some(_) if entry.table.is_none() => return true,
            Some(_) => {}
            None => reads.push((tick, entry.clone())),
        }
    }
    false
}

/// A single test, because a fault is switched on for the whole process.
#[test]
fn only_a_node_that_ignores_its_lease_answers_for_a_deleted_table() {
    let is_violated = || (0..TICKS).any(|mark| (0..TICKS).any(|delay| answers_after_the_name_is_free(mark, delay)));
    assert!(!is_violated());
    switch_on(Fault::IgnoreTableLease);
    assert!(is_violated());
}
