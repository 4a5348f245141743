//! A region drops the expired entries of a set only after the extensions of the other regions have arrived.

use starling_core::datatype::MAX_ENTRY_BYTES;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_has_missed_the_extension_of_a_ttl_removes_no_live_element() {
    const TTL: Duration = Duration::from_secs(3);
    let (eu, us) = linked_pair((1, 1)).await;
    let [in_eu, in_us] = [eu.patient_client().await, us.patient_client().await].map(|it| it.sets("carts").unwrap());
    eventually("eu extends the cart before it expires", || async {
        change(&eu, "us", LinkChange::Resume).await;
        in_eu.delete("alice").await.unwrap();
        in_eu.add("alice", ["figs"]).ttl(TTL).regions(2).await.map_err(|error| error.to_string())?;
        change(&eu, "us", LinkChange::Pause).await;
        let extended = in_eu.add("alice", ["milk"]).ttl(Duration::from_secs(3600)).extend_ttl().await.unwrap();
        if extended.value.unwrap().len() == 2 { Ok(()) } else { Err("too late".to_owned()) }
    })
    .await;

    in_us.add("timer", ["x"]).ttl(2 * TTL).await.unwrap();
    eventually("the figs seem to have expired more than one TTL ago", || async {
        if in_us.get("timer").await.unwrap().value.is_empty() { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;
    assert_eq!(in_us.add("alice", ["tea"]).ttl(TTL).await.unwrap().value.unwrap().len(), 1);

    change(&eu, "us", LinkChange::Resume).await;
    tokio::join!(drained(&eu), drained(&us));
    for carts in [in_eu, in_us] {
        assert_eq!(Vec::from_iter(carts.get("alice").await.unwrap().value), ["figs", "milk", "tea"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_full_of_expired_elements_takes_extensions_again_once_the_link_has_caught_up() {
    fill_with_expired_elements(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_without_an_extension_keeps_its_expired_elements_too_until_the_link_has_caught_up() {
    fill_with_expired_elements(false).await;
}

async fn fill_with_expired_elements(extends_ttl: bool) {
    let (eu, _us) = linked_pair((1, 1)).await;
    let carts = eu.patient_client().await.sets("carts").unwrap();
    change(&eu, "us", LinkChange::Pause).await;
    let add = |letter: &str| {
        let update = carts.add("alice", [letter.repeat(MAX_ENTRY_BYTES * 3 / 4)]).ttl(Duration::from_millis(1));
        if extends_ttl { update.extend_ttl() } else { update }
    };
    for letter in ["a", "b"] {
        eventually("the element before has expired", || async { add(letter).await.map_err(|it| it.to_string()) }).await;
    }
    eventually("the key is full", || async {
        let outcome = add("c").await.map_or_else(|error| error.to_string(), |_| "accepted".to_owned());
        if outcome.contains("full of expired entries") { Ok(()) } else { Err(outcome) }
    })
    .await;

    change(&eu, "us", LinkChange::Resume).await;
    eventually("the expired elements are dropped", || async { add("c").await.map_err(|it| it.to_string()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_put_of_a_whole_set_drops_expired_elements_once_the_link_has_caught_up() {
    let (eu, _us) = linked_pair((1, 1)).await;
    let carts = eu.patient_client().await.sets("carts").unwrap().as_bucket().clone();
    change(&eu, "us", LinkChange::Pause).await;
    let put = || carts.put("alice", format!(r#"["{}"]"#, "a".repeat(MAX_ENTRY_BYTES))).ttl(Duration::from_millis(1));
    eventually("the key is full", || async {
        let outcome = put().await.map_or_else(|error| error.to_string(), |_| "accepted".to_owned());
        if outcome.contains("full of expired entries") { Ok(()) } else { Err(outcome) }
    })
    .await;

    change(&eu, "us", LinkChange::Resume).await;
    eventually("the expired elements are dropped", || async { put().await.map_err(|it| it.to_string()) }).await;
}
