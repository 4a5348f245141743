//! Transactions that compete for keys with each other, and with single writes.

use std::cell::Cell;

use futures::future::{join_all, try_join_all};
use starling_client::transaction::MAX_KEYS;
use starling_client::{Action, Client};
use starling_tests::short_or_soak;

use super::{add_to_all, balances, number, start, transfer};

#[tokio::test(flavor = "multi_thread")]
async fn competing_transactions_all_finish_and_apply_once() {
    let (_cluster, client) = start().await;
    the_helper_loses_no_update(&client).await;
    the_helper_allows_no_write_skew(&client).await;
    the_helper_does_not_retry_the_callers_own_condition(&client).await;
    a_large_transaction_finishes_beside_hot_single_writers(&client).await;
    a_name_holds_on_hot_keys(&client).await;
}

async fn the_helper_loses_no_update(client: &Client) {
    let (bank, rivals) = (client.strict("updates").unwrap(), short_or_soak(8_i64, 64));
    let count = |_| {
        client.transact_with([(&bank, "0"), (&bank, "1")], |read, actions| {
            let seen = number(&read[0]);
            assert_eq!(number(&read[1]), seen);
            actions.extend(["0", "1"].map(|key| Action::put(&bank, key, (seen + 1).to_string())));
            Ok(seen)
        })
    };
    let mut seen = try_join_all((0..rivals).map(count)).await.unwrap();
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter(0..rivals));
    assert_eq!(balances(client, &bank, 2).await.unwrap(), [rivals; 2]);
}

/// Each rival writes only its own key, and only if all keys are missing.
async fn the_helper_allows_no_write_skew(client: &Client) {
    let (bank, keys) = (&client.strict("skew").unwrap(), ["0", "1", "2", "3"]);
    let claim = |own: &'static str| {
        client.transact_with(keys.map(|key| (bank, key)), move |read, actions| {
            let is_free = read.iter().all(|key| !key.is_found());
            actions.extend(is_free.then(|| Action::put(bank, own, "1")));
            Ok(i64::from(is_free))
        })
    };
    let won = try_join_all(keys.map(claim)).await.unwrap();
    assert_eq!(won.iter().sum::<i64>(), 1);
    assert_eq!(balances(client, bank, keys.len()).await.unwrap(), won);
}

async fn the_helper_does_not_retry_the_callers_own_condition(client: &Client) {
    let bucket = client.strict("own").unwrap();
    let stale = bucket.put("k", "1").await.unwrap().context();
    bucket.put("k", "2").await.unwrap();
    let add = || Action::add(&bucket, "k", 1);
    for action in [add().if_absent(), add().if_unchanged(stale), add().max(2)] {
        let mut calls = 0;
        let helper = client.transact_with([(&bucket, "other"), (&bucket, "k")], |_, actions| {
            calls += 1;
            actions.push(action.clone());
            Ok(())
        });
        let error = helper.await.unwrap_err();
        assert_eq!((error.failed_action().unwrap().index, calls), (0, 1));
    }
}

async fn a_large_transaction_finishes_beside_hot_single_writers(client: &Client) {
    let (bank, is_over) = (client.strict("large").unwrap(), Cell::new(false));
    let expected = vec![Cell::new(2_i64); MAX_KEYS];
    let writer = async |key: usize| {
        while !is_over.get() {
            bank.add(key.to_string(), 1).await.unwrap();
            expected[key].set(expected[key].get() + 1);
        }
    };
    // Two transactions conflict, so that at least one of them is likely to take its keys one by one.
    let large = async {
        try_join_all((0..2).map(|_| add_to_all(client, &bank, MAX_KEYS, 1).send())).await.unwrap();
        is_over.set(true);
    };
    tokio::join!(join_all([0, 0, 50, 50, 99, 99].map(writer)), large);
    assert_eq!(balances(client, &bank, MAX_KEYS).await.unwrap(), Vec::from_iter(expected.iter().map(Cell::get)));
}

async fn a_name_holds_on_hot_keys(client: &Client) {
    /// More than the 512 receipts that a key keeps.
    const WRITES: i64 = 550;
    let bank = client.strict("hot").unwrap();
    let named = || transfer(client, &bank, 0, 1).name("hot").send();
    let copies = try_join_all((0..4).map(|_| named())).await.unwrap();
    assert_eq!(copies.iter().filter(|copy| !copy.repeated).count(), 1);
    for _ in 0..WRITES / 50 {
        try_join_all((0..50).map(|_| client.transaction().action(Action::add(&bank, "1", 1)).send())).await.unwrap();
    }
    assert!(named().await.unwrap().repeated);
    assert_eq!(balances(client, &bank, 2).await.unwrap(), [-1, WRITES + 1]);
}
