//! A transaction needs the permissions of all its actions.

use starling_client::transaction::Action;
use starling_tests::{Cluster, texts};

use super::{client_of, denial};

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_with_one_denied_action_writes_nothing_and_leaves_its_name_unused() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["read:carts", "write:carts", "read:prices", "write:log"], None).await;
    let alice = client_of(&cluster, "alice").await;
    let [carts, prices, log] = ["carts", "prices", "log"].map(|name| alice.strict(name).unwrap());
    let order = || alice.transaction().name("order").action(Action::put(&carts, "k", "figs"));
    for (action, lacking) in [
        (Action::put(&prices, "k", "0"), "write `prices"),
        (Action::delete(&prices, "k"), "write `prices"),
        (Action::add(&prices, "k", 1), "write `prices"),
        (Action::add(&log, "k", 1), "read `log"),
        (Action::put(&log, "k", "v").if_absent(), "read `log"),
        (Action::check(&log, "k").if_absent(), "read `log"),
    ] {
        let message = denial(order().action(action).await.map_err(|error| error.into_details()));
        assert!(message.contains(lacking), "{message}");
    }
    denial(alice.snapshot([(&carts, "k"), (&log, "k")]).await.map_err(|error| error.into_details()));
    assert!(texts(&carts.get("k").await.unwrap()).is_empty());

    // A name needs the permission to write, or a reader could use up names.
    let check = || alice.transaction().action(Action::check(&prices, "k").if_absent());
    check().await.unwrap();
    let message = denial(check().name("order").await.map_err(|error| error.into_details()));
    assert!(message.contains("write `prices"), "{message}");

    let allowed = order().action(Action::check(&prices, "k").if_absent()).action(Action::put(&log, "k", "v"));
    assert!(!allowed.await.unwrap().repeated);
    assert_eq!(texts(&carts.get("k").await.unwrap()), ["figs"]);
}
