//! Ordered buckets and ranges.

pub(crate) mod cli;
mod compat;
mod faults;
mod features;
mod http;
mod incomplete;
mod large_group;
mod parts;

use starling_client::Bucket;
use starling_client::range::{Entry, Range};
use starling_tests::level;

/// Writes the keys `g/0000` and so on. Each value is the number of its key.
async fn fill(bucket: &Bucket, numbers: impl IntoIterator<Item = usize>, pw: &str) {
    let puts = bucket.put_many(numbers.into_iter().map(|number| (format!("g/{number:04}"), number.to_string())));
    puts.each(|put| put.pw(level(pw))).await.into_iter().for_each(|stored| drop(stored.unwrap()));
}

fn numbers_of(entries: &[Entry]) -> Vec<usize> {
    entries.iter().flat_map(Entry::values).map(|value| str::from_utf8(value).unwrap().parse().unwrap()).collect()
}

async fn numbers(range: Range) -> Vec<usize> {
    numbers_of(&range.await.unwrap().entries)
}
