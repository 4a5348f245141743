//! The actions, conditions, names and limits of transactions.

use std::time::Duration;

use starling_client::transaction::{MAX_BYTES, MAX_KEYS, MAX_NAME_BYTES};
use starling_client::{Action, BucketType, Client, ErrorKind, FailureReason, Metadata};
use starling_core::ids::RequestId;
use starling_core::wall::WallTime;
use starling_tests::{Cluster, Starling, eventually, texts};

use super::{add_to_all, balances, start, transfer};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_applies_all_its_actions_once_or_none_of_them() {
    let (cluster, client) = start().await;
    all_kinds_of_actions_commit_together(&client).await;
    a_failure_names_its_action_and_changes_nothing(&client).await;
    an_id_or_a_name_keeps_its_first_outcome(&client).await;
    an_undated_id_acts_as_a_name(&client).await;
    a_name_reports_its_outcome_whatever_the_date_of_the_id(&client).await;
    values_expire_as_after_single_writes(&client).await;
    the_default_ttl_of_a_bucket_applies(&cluster, &client).await;
    invalid_actions_are_refused(&client).await;
    the_limits_are_exact(&client).await;
    let listed = client.buckets_of(BucketType::OrderedStrict).await.unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|bucket| bucket.as_str())), ["orders"], "`$transactions` is hidden");
}

async fn all_kinds_of_actions_commit_together(client: &Client) {
    let (shop, orders) = (client.strict("shop").unwrap(), client.ordered_strict("orders").unwrap());
    client.transaction().actions(["user", "figs", "cart"].map(|key| Action::put(&shop, key, "5"))).await.unwrap();
    let keys = [(&shop, "user"), (&shop, "figs"), (&shop, "cart"), (&orders, "alice/1")];
    let before = client.snapshot(keys).await.unwrap();
    let metadata = Metadata::new([("meta-device", "phone")]).unwrap();
    let checkout = client.transaction().actions([
        Action::check(&shop, "user").if_exists(),
        Action::add(&shop, "figs", -2).min(3).max(3),
        Action::delete(&shop, "cart").if_unchanged(before[2].context()),
        Action::put(&orders, "alice/1", "figs").metadata(metadata.clone()).if_unchanged(before[3].context().unwrap()),
    ]);
    assert!(!checkout.await.unwrap().repeated);
    let after = client.snapshot(keys).await.unwrap();
    assert_eq!(Vec::from_iter(after.iter().map(|read| texts(read).concat())), ["5", "3", "", "figs"]);
    assert_eq!(after[3].metadata(0), metadata);
    shop.put("user", "6").if_unchanged(before[0].context()).await.expect("a check keeps the version");
}

async fn a_failure_names_its_action_and_changes_nothing(client: &Client) {
    let bucket = client.strict("failures").unwrap();
    let stale = bucket.put("text", "old").await.unwrap().context();
    bucket.put("text", "new").await.unwrap();
    let not_met = (FailureReason::ConditionNotMet, ErrorKind::ConditionNotMet);
    let out_of_bounds = (FailureReason::OutOfBounds, ErrorKind::OutOfBounds);
    for (failing, expected) in [
        (Action::put(&bucket, "text", "v").if_absent(), not_met),
        (Action::delete(&bucket, "text").if_unchanged(stale), not_met),
        (Action::check(&bucket, "missing").if_exists(), not_met),
        (Action::add(&bucket, "missing", -1).min(0), out_of_bounds),
        (Action::add(&bucket, "missing", 2).max(1), out_of_bounds),
        (Action::add(&bucket, "text", 1), (FailureReason::NotANumber, ErrorKind::Invalid)),
    ] {
        // The last key decides, and the other key is prepared. The failing key gets both roles.
        for other in ["a", "z"] {
            let actions = [Action::put(&bucket, other, "v"), failing.clone()];
            let error = client.transaction().actions(actions).await.unwrap_err();
            let failed = error.failed_action().unwrap_or_else(|| panic!("{error}"));
            assert_eq!((failed.index, (failed.reason, error.kind())), (1, expected));
        }
    }
    let after = client.snapshot(["a", "z", "missing", "text"].map(|key| (&bucket, key))).await.unwrap();
    assert_eq!(Vec::from_iter(after.iter().flat_map(texts)), ["new"]);
}

async fn an_id_or_a_name_keeps_its_first_outcome(client: &Client) {
    let bank = client.strict("names").unwrap();
    let pay = || transfer(client, &bank, 0, 1);
    let first = pay();
    let id = first.request_id();
    first.await.unwrap();
    assert!(pay().request(id).await.unwrap().repeated);
    for repeated in [false, true] {
        assert_eq!(pay().name("paid").await.unwrap().repeated, repeated);
        let unapproved = pay().action(Action::check(&bank, "approval").if_exists()).name("failed");
        assert_eq!(unapproved.await.unwrap_err().failed_action().unwrap().index, 2);
        bank.put("approval", "too late").await.unwrap();
    }
    for (name, has_committed) in [("paid", true), ("failed", false)] {
        let error = transfer(client, &bank, 1, 0).name(name).await.unwrap_err();
        assert_eq!((error.kind(), error.name_has_committed()), (ErrorKind::NameInUse, Some(has_committed)));
    }
    assert_eq!(balances(client, &bank, 2).await.unwrap(), [-2, 2]);
}

async fn an_undated_id_acts_as_a_name(client: &Client) {
    let (bank, id) = (client.strict("undated").unwrap(), RequestId(7));
    for repeated in [false, true] {
        assert_eq!(transfer(client, &bank, 0, 1).request(id).await.unwrap().repeated, repeated);
    }
    // These keys have no receipt of the id.
    let error = transfer(client, &bank, 2, 3).request(id).await.unwrap_err();
    assert_eq!((error.kind(), error.name_has_committed()), (ErrorKind::NameInUse, Some(true)));
    assert!(!transfer(client, &bank, 0, 1).request(RequestId(8)).await.unwrap().repeated);
    assert_eq!(balances(client, &bank, 4).await.unwrap(), [-2, 2, 0, 0]);
}

async fn a_name_reports_its_outcome_whatever_the_date_of_the_id(client: &Client) {
    let bank = client.strict("misdated").unwrap();
    let old_id = RequestId::dated(WallTime(1_000_000), 7);
    transfer(client, &bank, 0, 1).name("known").await.unwrap();
    assert!(transfer(client, &bank, 0, 1).name("known").request(old_id).await.unwrap().repeated);
    let error = transfer(client, &bank, 1, 0).name("known").request(old_id).await.unwrap_err();
    assert_eq!((error.kind(), error.name_has_committed()), (ErrorKind::NameInUse, Some(true)));
    let error = transfer(client, &bank, 0, 1).name("unknown").request(old_id).await.unwrap_err();
    assert_eq!(error.code(), Some("request_forgotten"));
    assert_eq!(balances(client, &bank, 2).await.unwrap(), [-1, 1]);
}

async fn values_expire_as_after_single_writes(client: &Client) {
    let bucket = client.strict("ttl").unwrap();
    let put = |key: &'static str| Action::put(&bucket, key, "1");
    let expiries = async || {
        let read = client.snapshot(["kept", "sum", "replaced"].map(|key| (&bucket, key))).await.unwrap();
        Vec::from_iter(read.iter().map(|read| read.expires(0)))
    };
    let (sum, brief) = (Action::add(&bucket, "sum", 1), put("brief").ttl(Duration::from_secs(1)));
    let actions = [put("kept").ttl(HOUR), sum.clone().ttl(HOUR), put("replaced").ttl(HOUR), brief];
    // The repetition computes later expiry times, and is still the same transaction.
    for repeated in [false, true] {
        assert_eq!(client.transaction().actions(actions.clone()).name("ttl").await.unwrap().repeated, repeated);
    }
    let before = expiries().await;
    assert!(before.iter().all(Option::is_some), "{before:?}");
    client.transaction().actions([put("kept").keep_ttl(), sum, put("replaced")]).await.unwrap();
    assert_eq!(expiries().await, [before[0], before[1], None]);
    eventually("the expired key counts as absent", || async {
        client.transaction().actions([put("brief").if_absent(), put("z")]).await.map_err(|error| error.to_string())
    })
    .await;
}

async fn the_default_ttl_of_a_bucket_applies(cluster: &Cluster, client: &Client) {
    Starling::of(cluster).json(0, &["bucket", "set", "sessions", "--type", "strict", "--ttl", "1h"]);
    let [sessions, users] = ["sessions", "users"].map(|name| client.strict(name).unwrap());
    let actions = [Action::put(&sessions, "a", "1"), Action::add(&sessions, "b", 1), Action::put(&users, "a", "1")];
    client.transaction().actions(actions).await.unwrap();
    let read = client.snapshot([(&sessions, "a"), (&sessions, "b"), (&users, "a")]).await.unwrap();
    assert_eq!(Vec::from_iter(read.iter().map(|read| read.expires(0).is_some())), [true, true, false]);
}

async fn invalid_actions_are_refused(client: &Client) {
    let (bucket, names) = (client.strict("invalid").unwrap(), client.ordered_strict("$transactions").unwrap());
    for (action, reason) in [
        (Action::put(&client.bucket("plain").unwrap(), "k", "v"), "action 2 needs a bucket of the type `strict`"),
        (Action::put(&names, "k", "v"), "only nodes write"),
        (Action::delete(&bucket, "first"), "actions 1 and 2 have the same key"),
        (Action::check(&bucket, "k"), "a check needs a condition"),
        (Action::put(&bucket, "k", "v").min(0), "`min` needs an addition"),
        (Action::delete(&bucket, "k").ttl(HOUR), "a TTL needs a put"),
        (Action::add(&bucket, "k", 1).metadata(Metadata::default()), "metadata needs a put"),
    ] {
        assert_invalid(client.transaction().actions([Action::put(&bucket, "first", "v"), action]).await, reason);
    }
    assert!(!bucket.get("first").await.unwrap().is_found());
    assert_eq!(names.put("k", "v").send().await.unwrap_err().kind(), ErrorKind::Invalid);
}

async fn the_limits_are_exact(client: &Client) {
    let bucket = client.strict("limits").unwrap();
    for keys in [0, MAX_KEYS + 1] {
        assert_invalid(add_to_all(client, &bucket, keys, 1).await, "1 to 100 keys");
        assert!(balances(client, &bucket, keys).await.unwrap_err().contains("1 to 100 keys"));
    }
    let named = |bytes| add_to_all(client, &bucket, MAX_KEYS, 1).name("n".repeat(bytes));
    for bytes in [0, MAX_NAME_BYTES + 1] {
        assert_invalid(named(bytes).await, "1 to 256 bytes");
    }
    named(MAX_NAME_BYTES).await.unwrap();
    assert_eq!(balances(client, &bucket, MAX_KEYS).await.unwrap(), [1; MAX_KEYS]);

    // Each of these keys has one byte.
    let large = (0..8).map(|key| Action::put(&bucket, key.to_string(), vec![b'x'; MAX_BYTES / 8 - 1]));
    let largest = || client.transaction().actions(large.clone());
    assert_invalid(largest().action(Action::delete(&bucket, "8")).await, "4194305 bytes");
    largest().await.unwrap();
    let snapshot = |keys: usize| client.snapshot((0..keys).map(|key| (&bucket, key.to_string())));
    assert!(snapshot(8).await.unwrap().iter().all(|read| read.siblings()[0].value.len() == MAX_BYTES / 8 - 1));
    assert_invalid(snapshot(MAX_KEYS).await, "read fewer keys");
}

#[track_caller]
fn assert_invalid<T>(result: Result<T, starling_client::Error>, reason: &str) {
    let Err(error) = result else { panic!("accepted, although this error was expected: {reason}") };
    assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains(reason), "{error}");
}
