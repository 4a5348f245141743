//! Read, modify, write with siblings, as the tutorial shows it in four languages.
//!
//! `cargo run -p starling-client --example siblings -- 127.0.0.1:7401`

use std::collections::BTreeSet;

use starling_client::{Client, ClientError, Fetched};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let lists = Client::connect(std::env::args().skip(1)).await?.bucket("lists")?;
    lists.delete("rust").await?;

    lists.put("rust", "figs").await?;
    lists.put("rust", "milk").await?;
    let read = lists.get("rust").await?;
    println!("{} siblings", read.siblings().len());
    lists.put("rust", merge(&read)).context(read.context()).await?;
    println!("{}", merge(&lists.get("rust").await?));
    Ok(())
}

/// The union of the items in all siblings.
fn merge(read: &Fetched) -> String {
    let texts: Vec<_> = read.values().map(|value| String::from_utf8_lossy(value)).collect();
    let items: BTreeSet<&str> = texts.iter().flat_map(|text| text.split(',')).collect();
    Vec::from_iter(items).join(",")
}
