//! A shop on Starling: the shopping cart of the Dynamo paper, and a stock that must not be oversold.
//!
//!     cargo run -p starling-client --example shop -- 127.0.0.1:7401
//!
//! For a secure cluster, set `STARLING_CERTS_DIR` to the folder with the certificate of `root`.
//!
//! The cart is a map, and its changes never conflict. Changes from two devices merge: nothing is lost, and removed items
//! stay removed. The stock is a strict key, so no unit is sold twice, even during a failure.
//! `docs/guide/tutorial.md` explains both.

use std::collections::BTreeMap;
use std::error::Error;

use starling_client::{Bucket, Client, ClientTls, ErrorKind};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Returns false if too few units are left.
async fn reserve(stocks: &Bucket, item: &str, units: i64) -> Outcome<bool> {
    match stocks.add(item.to_owned(), -units).min(0).await {
        Ok(_left) => Ok(true),
        Err(error) if error.kind() == ErrorKind::OutOfBounds => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let nodes: Vec<String> = std::env::args().skip(1).collect();
    let client = match std::env::var_os("STARLING_CERTS_DIR") {
        Some(folder) => Client::connect_tls(nodes, ClientTls::from_folder(folder, "root")?).await?,
        None => Client::connect(nodes).await?,
    };
    // Random names, so that the example can run again.
    let (alice, apples) =
        (format!("alice-{:08x}", rand::random::<u32>()), format!("apples-{:08x}", rand::random::<u32>()));

    let carts = client.maps("carts")?;
    carts.update(alice.clone()).add("bread", 1).add("milk", 2).await?;
    // Her phone and her laptop change the cart at the same time.
    let phone = carts.update(alice.clone()).remove("bread");
    let laptop = carts.update(alice.clone()).add("figs", 3);
    tokio::try_join!(phone, laptop)?;
    let items = carts.get(alice).await?.value.counters;
    println!("the cart has {items:?}");
    assert_eq!(items, BTreeMap::from([("figs".to_owned(), 3), ("milk".to_owned(), 2)]), "bread stays removed");

    let stocks = client.strict("stocks")?;
    stocks.add(apples.clone(), 10).await?;
    let orders = futures::future::try_join_all((0..6).map(|_| reserve(&stocks, &apples, 3))).await?;
    let got = orders.into_iter().filter(|reserved| *reserved).count();
    println!("{got} of 6 orders of 3 units each got some of 10");
    assert_eq!(got, 3, "no unit is sold twice");
    Ok(())
}
