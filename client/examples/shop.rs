//! A shop on Starling: the shopping cart of the Dynamo paper, and a stock that should not be oversold.
//!
//!     cargo run -p starling-client --example shop -- 127.0.0.1:7401
//!
//! For a secure cluster, set `STARLING_CERTS_DIR` to the folder with the certificate of `root`.
//!
//! The cart is a map, and accepts every change. Changes from two devices merge: nothing is lost, and removed items
//! stay removed. The stock uses conditional writes. During a failure, two buyers can still get the last unit, so the
//! shop detects this afterwards and cancels one order. `docs/guide/tutorial.md` explains both in detail.

use std::collections::BTreeMap;
use std::error::Error;

use bytes::Bytes;
use starling_client::{Bucket, Client, ClientError, ClientTls, Fetched};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The units of an item, and the orders that have reserved some. To merge two stocks, take the orders of both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Stock {
    units: u64,
    orders: BTreeMap<String, u64>,
}

impl Stock {
    fn of(siblings: &Fetched) -> Stock {
        let mut stock = Stock::default();
        for value in siblings.values() {
            for line in String::from_utf8_lossy(value).lines() {
                match line.split(' ').collect::<Vec<_>>()[..] {
                    ["units", units] => stock.units = units.parse().unwrap_or_default(),
                    [order, units] => drop(stock.orders.insert(order.to_owned(), units.parse().unwrap_or_default())),
                    _ => {}
                }
            }
        }
        stock
    }

    fn left(&self) -> i64 {
        self.units as i64 - self.orders.values().sum::<u64>() as i64
    }

    /// Cancels orders until there are enough units for the others. Orders are cancelled in reverse order of their
    /// names, so every client cancels the same orders.
    fn cancel_excess(&mut self) -> Vec<String> {
        let mut cancelled = Vec::new();
        while self.left() < 0 {
            let Some((order, _)) = self.orders.pop_last() else { break };
            cancelled.push(order);
        }
        cancelled
    }

    fn bytes(&self) -> Bytes {
        let orders: String = self.orders.iter().map(|(order, units)| format!("{order} {units}\n")).collect();
        format!("units {}\n{orders}", self.units).into()
    }
}

/// Reserves units for an order. The write succeeds only if nobody has changed the stock since the read; otherwise this
/// reads again. Returns false if too few units are left.
async fn reserve(stocks: &Bucket, item: &str, order: &str, units: u64) -> Outcome<bool> {
    loop {
        let read = stocks.get(item.to_owned()).await?;
        let mut stock = Stock::of(&read);
        if stock.orders.contains_key(order) {
            // An earlier attempt has succeeded, but its answer was lost.
            return Ok(true);
        }
        if stock.left() < units as i64 {
            return Ok(false);
        }
        stock.orders.insert(order.to_owned(), units);
        match stocks.put(item.to_owned(), stock.bytes()).if_unchanged(read.context()).await {
            Ok(_) => return Ok(true),
            Err(ClientError::ConditionNotMet(_)) => {}
            // The write may or may not have happened. The next read shows which.
            Err(
                ClientError::OutcomeUnknown { .. }
                | ClientError::WriteQuorumNotMet { .. }
                | ClientError::DeadlinePassed { .. },
            ) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Merges the siblings of a stock after a failure, and cancels the orders that exceed it.
async fn reconcile(stocks: &Bucket, item: &str) -> Outcome<Vec<String>> {
    loop {
        let read = stocks.get(item.to_owned()).await?;
        let mut stock = Stock::of(&read);
        let cancelled = stock.cancel_excess();
        if read.siblings().len() < 2 && cancelled.is_empty() {
            return Ok(cancelled);
        }
        match stocks.put(item.to_owned(), stock.bytes()).if_unchanged(read.context()).await {
            Ok(_) => return Ok(cancelled),
            Err(ClientError::ConditionNotMet(_)) => {}
            Err(error) => return Err(error.into()),
        }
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

    let stocks = client.bucket("stocks")?;
    stocks.put(apples.clone(), Stock { units: 10, orders: BTreeMap::new() }.bytes()).if_absent().await?;
    let orders = (1..=6).map(|order| {
        let (stocks, apples) = (stocks.clone(), apples.clone());
        async move { reserve(&stocks, &apples, &format!("order-{order}"), 3).await.map_err(|error| error.to_string()) }
    });
    let reserved = futures::future::join_all(orders).await.into_iter().collect::<Result<Vec<bool>, String>>()?;
    let got = reserved.into_iter().filter(|reserved| *reserved).count();
    println!("{got} of 6 orders of 3 units each got some of 10");
    assert_eq!(got, 3, "a healthy cluster sells no unit twice");

    // Simulates a network partition: two buyers both see the last unit, and neither sees the other's order.
    let seen = stocks.get(apples.clone()).await?;
    for order in ["order-8", "order-9"] {
        let mut stock = Stock::of(&seen);
        stock.orders.insert(order.to_owned(), 1);
        stocks.put(apples.clone(), stock.bytes()).context(seen.context()).await?;
    }
    let cancelled = reconcile(&stocks, &apples).await?;
    println!("sold once too often; called off: {cancelled:?}");
    assert_eq!(cancelled, ["order-9"]);
    assert_eq!(Stock::of(&stocks.get(apples).await?).left(), 0);
    Ok(())
}
