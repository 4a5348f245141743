//! The same requests in both APIs. Gets, puts and ranges use no JSON library, which would take CPU time from the nodes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use hyper::http::request::Builder;
use serde_json::Value;
use starling_chaos::http::dynamodb_request;
use starling_core::range::Direction;
use starling_load::{Store, StoreError};

use crate::dataset::{Dataset, Span};
use crate::systems::{BUCKET, HttpEndpoint, Name, StarlingCluster, System, failed};

/// The length of a range.
pub const RANGE_LENGTH: u64 = 10;
/// Each value starts with this character. No other string in a response does.
const VALUE_PREFIX: char = '#';
const SCHEMA: &str = r#""BillingMode":"PAY_PER_REQUEST",
    "KeySchema":[{"AttributeName":"p","KeyType":"HASH"},{"AttributeName":"s","KeyType":"RANGE"}],
    "AttributeDefinitions":[{"AttributeName":"p","AttributeType":"S"},{"AttributeName":"s","AttributeType":"S"}]"#;
const KEY_CONDITION: &str = r#""KeyConditionExpression":"p = :p AND s >= :s""#;
const HOT_KEY: &str = r#""Key":{"p":{"S":"hot"},"s":{"S":"hot"}}"#;
const ADD_ONE: &str =
    r#""UpdateExpression":"ADD v :one","ExpressionAttributeValues":{":one":{"N":"1"}},"ReturnValues":"UPDATED_NEW""#;

#[derive(Clone, Copy)]
pub enum Api {
    DynamoDb,
    /// Only gets become statements.
    PartiQl,
    Starling,
}

#[derive(Clone, Copy)]
pub enum Request {
    Get,
    Put,
    Range,
    /// Adds 1 to one item, always through DynamoDB's API.
    Add,
}

/// The counts include the warm-ups.
#[derive(Default)]
pub struct Tally {
    /// The acknowledged adds.
    pub adds: AtomicU64,
    pub failures: AtomicU64,
}

/// The cluster, with clients that send `request` in place of each operation. Each client stays with one node.
pub struct Requests<'a> {
    pub cluster: &'a StarlingCluster,
    pub data: &'a Dataset,
    pub tally: &'a Arc<Tally>,
    pub api: Api,
    pub request: Request,
}

pub struct Client {
    endpoint: HttpEndpoint,
    data: Dataset,
    tally: Arc<Tally>,
    api: Api,
    request: Request,
    last_sum: u64,
}

impl System for Requests<'_> {
    const NAME: Name = Name::Starling;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        self.cluster.pids()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let client = |address| Client {
            endpoint: HttpEndpoint::new(address),
            data: self.data.clone(),
            tally: Arc::clone(self.tally),
            api: self.api,
            request: self.request,
            last_sum: 0,
        };
        Ok(self.cluster.http_addresses().await?.into_iter().cycle().take(count).map(client).collect())
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.send(key).await
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.send(key).await
    }
}

impl Client {
    pub async fn create_table(&mut self) -> anyhow::Result<()> {
        self.call(to_table("CreateTable", SCHEMA)).await.map(drop)
    }

    pub async fn read_sum(&mut self) -> anyhow::Result<u64> {
        sum_in(&self.call(to_table("GetItem", HOT_KEY)).await?, "Item")
    }

    async fn send(&mut self, number: u64) -> Result<(), StoreError<()>> {
        let result = match self.request {
            Request::Get => self.read(number).await,
            Request::Put => self.write(number).await,
            Request::Range => self.read_range(number).await,
            Request::Add => self.add_one().await,
        };
        if result.is_err() {
            self.tally.failures.fetch_add(1, Relaxed);
        }
        result.map_err(failed)
    }

    async fn read(&mut self, number: u64) -> anyhow::Result<()> {
        let request = match self.api {
            Api::DynamoDb => to_table("GetItem", &format!(r#""Key":{{{}}}"#, self.key_attributes(number))),
            Api::PartiQl => self.select(number),
            Api::Starling => (hyper::Request::get(self.path(number)), String::new()),
        };
        let body = self.call(request).await?;
        check_values(&body, number..number + 1, self.data.payload().len())
    }

    async fn write(&mut self, number: u64) -> anyhow::Result<()> {
        let value = value(&self.data, number);
        let request = match self.api {
            Api::DynamoDb | Api::PartiQl => {
                to_table("PutItem", &format!(r#""Item":{{{},"v":{{"S":"{value}"}}}}"#, self.key_attributes(number)))
            }
            Api::Starling => (hyper::Request::put(self.path(number)), value),
        };
        self.call(request).await.map(drop)
    }

    async fn read_range(&mut self, number: u64) -> anyhow::Result<()> {
        let Span { group, from, expected, .. } = self.data.neighbours(number, RANGE_LENGTH, Direction::Ascending);
        let request = match self.api {
            Api::DynamoDb | Api::PartiQl => {
                let values = format!(r#""ExpressionAttributeValues":{{":p":{{"S":"{group}"}},":s":{{"S":"{from}"}}}}"#);
                to_table("Query", &format!(r#"{KEY_CONDITION},{values},"Limit":{RANGE_LENGTH}"#))
            }
            Api::Starling => {
                let path = format!(
                    "/v1/range?type=ordered-strict&bucket={BUCKET}&group={group}&from={from}&limit={RANGE_LENGTH}"
                );
                (hyper::Request::get(path), String::new())
            }
        };
        let body = self.call(request).await?;
        check_values(&body, expected, self.data.payload().len())
    }

    async fn add_one(&mut self) -> anyhow::Result<()> {
        let request = to_table("UpdateItem", &format!("{HOT_KEY},{ADD_ONE}"));
        let body = self.call(request).await?;
        self.tally.adds.fetch_add(1, Relaxed);
        let sum = sum_in(&body, "Attributes")?;
        ensure!(sum > self.last_sum, "an add returned {sum} after {}", self.last_sum);
        self.last_sum = sum;
        Ok(())
    }

    async fn call(&mut self, (request, body): (Builder, String)) -> anyhow::Result<Bytes> {
        Ok(self.endpoint.call(request, body.into()).await?.into_body())
    }

    fn select(&self, number: u64) -> (Builder, String) {
        let parameters = format!(r#"[{{"S":"{}"}},{{"S":"{number:012}"}}]"#, self.data.group(number));
        let body =
            format!(r#"{{"Statement":"SELECT * FROM {BUCKET} WHERE p = ? AND s = ?","Parameters":{parameters}}}"#);
        (dynamodb_request("ExecuteStatement", rand::random(), 1), body)
    }

    fn key_attributes(&self, number: u64) -> String {
        format!(r#""p":{{"S":"{}"}},"s":{{"S":"{number:012}"}}"#, self.data.group(number))
    }

    fn path(&self, number: u64) -> String {
        format!("/types/ordered-strict/buckets/{BUCKET}/keys/{}%2F{number:012}", self.data.group(number))
    }
}

/// The value names its key, and needs no escaping in JSON.
pub fn value(data: &Dataset, number: u64) -> String {
    format!("{VALUE_PREFIX}{number:012}:{}", data.payload())
}

fn to_table(operation: &str, members: &str) -> (Builder, String) {
    (dynamodb_request(operation, rand::random(), 1), format!(r#"{{"TableName":"{BUCKET}",{members}}}"#))
}

/// Fails unless the body has exactly the expected values, in order. The body is JSON, or a single value.
fn check_values(body: &[u8], expected: Range<u64>, payload_bytes: usize) -> anyhow::Result<()> {
    let values =
        std::str::from_utf8(body)?.split('"').filter_map(|text| text.strip_prefix(VALUE_PREFIX)?.split_once(':'));
    let found = values.map(|(number, payload)| (number.parse::<u64>().ok(), payload.len()));
    let is_correct = found.eq(expected.clone().map(|number| (Some(number), payload_bytes)));
    ensure!(is_correct, "the answer does not have exactly the values {expected:?}");
    Ok(())
}

fn sum_in(body: &[u8], member: &str) -> anyhow::Result<u64> {
    let response: Value = serde_json::from_slice(body)?;
    Ok(response[member]["v"]["N"].as_str().context("the answer has no sum")?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_extra_misplaced_or_short_value_fails_the_check() {
        let passes = |values: &[&str]| check_values(&serde_json::to_vec(values).unwrap(), 1..3, 2).is_ok();
        assert!(passes(&["key", "#01:ab", "#02:cd"]));
        assert!(!passes(&["#01:ab"]));
        assert!(!passes(&["#01:ab", "#02:cd", "#03:ef"]));
        assert!(!passes(&["#02:cd", "#01:ab"]));
        assert!(!passes(&["#01:ab", "#02:c"]));
    }
}
