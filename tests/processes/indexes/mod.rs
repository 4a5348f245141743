//! Secondary indexes.

mod backup;
mod cli;
mod faults;
mod features;
mod http;
mod operations;
mod renewal;
mod unindexed;

use starling_client::Bucket;
use starling_client::index::Query;
use starling_tests::level;

/// Writes the keys `k0000` and so on, each with the value `{"n": NUMBER, "colour": COLOUR}`. It does not read first.
async fn fill(bucket: &Bucket, numbers: impl IntoIterator<Item = usize>, colour: &str, pw: &str) {
    let entry = |number| (format!("k{number:04}"), format!(r#"{{"n":{number},"colour":"{colour}"}}"#));
    let puts = bucket.put_many(numbers.into_iter().map(entry));
    puts.each(|put| put.pw(level(pw))).await.into_iter().for_each(|stored| drop(stored.unwrap()));
}

/// The numbers of the keys that a query finds.
async fn numbers(query: Query) -> Vec<usize> {
    let matches = query.await.unwrap().matches;
    matches.iter().map(|found| str::from_utf8(&found.entry.key()[1..]).unwrap().parse().unwrap()).collect()
}
