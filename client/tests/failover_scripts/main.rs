//! Runs the failure scripts that all three clients share, with scripted nodes in memory and a paused clock.
//!
//! The scripts see only the client's public interface, and the calls that reach the nodes.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "helpers fail like their tests")]

mod nodes;
#[path = "../../../node/tests/paused_clock/mod.rs"]
mod paused_clock;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::json;
use starling_client::{Client, Error};
use starling_core::name::BucketType;
use starling_core::quorum::Level;
use starling_proto::data::Effect;

use crate::nodes::{Attempt, BUCKET, KEY, Nodes};
use crate::paused_clock::PausedClock;

const TIMEOUT_MS: u64 = 5_000;
const PATIENCE: Duration = Duration::from_secs(1);

static CONTRACT: LazyLock<Contract> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../../tests/fixtures/failover.json")).unwrap());

/// The file explains its fields.
#[derive(Deserialize)]
struct Contract {
    answers: BTreeMap<String, Answer>,
    errors: BTreeMap<String, BTreeMap<String, String>>,
    scripts: Vec<Script>,
}

#[derive(Deserialize)]
struct Answer {
    kind: Option<String>,
    retry_after: Option<u64>,
    effect: Option<Effect>,
    #[serde(default, rename = "final")]
    is_final: bool,
}

#[derive(Deserialize)]
struct Script {
    claim: String,
    clients: Option<String>,
    steps: Vec<Step>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    wait: Option<u64>,
    send: Request,
    timeout: Option<u64>,
    times: Option<usize>,
    nodes: BTreeMap<char, String>,
    received: Option<String>,
    uses: Option<char>,
    takes: Option<[u64; 2]>,
    error: Option<String>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Get,
    Put,
    BulkPut,
    StrictPut,
    Increment,
}

impl Request {
    fn bucket_type(self) -> BucketType {
        match self {
            Request::Get | Request::Put | Request::BulkPut => BucketType::Default,
            Request::StrictPut => BucketType::Strict,
            Request::Increment => BucketType::Counters,
        }
    }
}

#[test]
fn the_client_follows_the_scripts() {
    let finals: Vec<Script> =
        CONTRACT.answers.iter().filter(|(_, answer)| answer.is_final).map(|(kind, _)| script_of_final(kind)).collect();
    let shared = CONTRACT.scripts.iter().filter(|script| script.clients.as_deref() != Some("http"));
    let failed: Vec<&str> =
        shared.chain(&finals).filter(|script| !passes(script)).map(|script| &*script.claim).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

fn script_of_final(kind: &str) -> Script {
    let step = json!({"send": "strict_put", "nodes": {"a": kind, "b": "ok"}, "received": "a", "error": kind});
    Script { claim: format!("{kind} is final"), clients: None, steps: vec![serde_json::from_value(step).unwrap()] }
}

/// Runs the script in a thread that has the script's claim as its name, which a panic prints.
fn passes(script: &Script) -> bool {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(script.claim.clone());
        thread.spawn_scoped(scope, || run(script)).unwrap().join().is_ok()
    })
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn run(script: &Script) {
    let _clock = PausedClock::install();
    let nodes = Nodes::new(script.steps[0].nodes.keys().copied(), script.steps[0].send.bucket_type());
    let client = connect(&nodes, script.steps[0].nodes.contains_key(&'x')).await;
    for step in &script.steps {
        tokio::time::sleep(Duration::from_millis(step.wait.unwrap_or(0))).await;
        let mut used = BTreeSet::new();
        for _ in 0..step.times.unwrap_or(1) {
            nodes.expect(&step.nodes).await;
            let began = Instant::now();
            let result = send(&client, step).await;
            let took = began.elapsed();
            let attempts = nodes.take_attempts().await;
            check(step, &attempts, result, took);
            used.extend(attempts.iter().map(|attempt| attempt.node));
        }
        assert!(step.uses.is_none_or(|node| used.contains(&node)), "{step:?}");
    }
}

async fn connect(nodes: &Nodes, has_second_region: bool) -> Client {
    let region = |seed: &str| Client::builder([seed]).network(Arc::new(nodes.clone())).patience(PATIENCE);
    let builder = if has_second_region { region("a:1").failover(["*"], [region("x:1")]) } else { region("a:1") };
    builder.connect().await.unwrap()
}

async fn send(client: &Client, step: &Step) -> Result<(), Error> {
    let client = client.with_timeout(Duration::from_millis(step.timeout.unwrap_or(TIMEOUT_MS)));
    match step.send {
        Request::Get => client.bucket(BUCKET)?.get(KEY).r(Level::All).send().await.map(drop),
        Request::Put => client.bucket(BUCKET)?.put(KEY, "v").w(Level::All).send().await.map(drop),
        Request::BulkPut => Ok(client.bucket(BUCKET)?.put_many([(KEY, "v")]).await.remove(0).map(drop)?),
        Request::StrictPut => client.strict(BUCKET)?.put(KEY, "v").send().await.map(drop),
        Request::Increment => client.counters(BUCKET)?.add(KEY, 1).await.map(drop),
    }
}

fn check(step: &Step, attempts: &[Attempt], result: Result<(), Error>, took: Duration) {
    let names = attempts.iter().map(|attempt| format!("{}{}", attempt.node, if attempt.is_marked { "*" } else { "" }));
    let received = names.collect::<Vec<_>>().join(" ");
    let report = format!("{step:?}: received {received:?} in {took:?}, {result:?}");
    let kind = result.err().map(|error| format!("{:?}", error.kind()));
    assert_eq!(kind.as_ref(), step.error.as_ref().map(|name| &CONTRACT.errors[name]["rust"]), "{report}");
    assert!(step.received.as_ref().is_none_or(|expected| *expected == received), "{report}");
    assert!(attempts.iter().all(|attempt| attempt.id == attempts[0].id), "{report}");
    let [shortest, longest] = step.takes.unwrap_or([0, step.timeout.unwrap_or(TIMEOUT_MS)]).map(Duration::from_millis);
    assert!((shortest..=longest).contains(&took), "{report}");
}
