//! Read, modify, write with siblings, as the tutorial shows it in four languages.
//!
//! `cargo run -p starling-client --example siblings -- 127.0.0.1:7401`

use std::collections::BTreeSet;

use starling_client::{Client, ClientError, Fetched};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let carts = Client::connect(std::env::args().skip(1)).await?.bucket("carts")?;
    carts.delete("rust").await?;

    carts.put("rust", "figs").await?;
    carts.put("rust", "milk").await?;
    let read = carts.get("rust").await?;
    println!("{} siblings", read.siblings().len());
    carts.put("rust", merge(&read)).context(read.context()).await?;
    println!("{}", merge(&carts.get("rust").await?));
    Ok(())
}

/// The union of the items in all siblings.
fn merge(read: &Fetched) -> String {
    let texts: Vec<_> = read.values().map(|value| String::from_utf8_lossy(value)).collect();
    let items: BTreeSet<&str> = texts.iter().flat_map(|text| text.split(',')).collect();
    Vec::from_iter(items).join(",")
}
