//! How the client fails over between regions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_client::{Client, ClientBuilder, ErrorKind};
use starling_core::ids::RequestId;
use starling_proto::data::{Effect, RequestError, TOO_FEW_PRIMARIES};
use starling_proto::region::{BUCKET_FILLING, REGIONS_NOT_MET};

use crate::bulk::{Answer, Call};
use crate::node::{Behaviour, MockNode, layout, listener, member, view};

/// A silent region takes half of this time.
const TIMEOUT: Duration = Duration::from_secs(4);
const SERVES: Mode = Some(Ok(()));
const SILENT: Mode = None;

/// The answer for each key.
type Mode = Option<Result<(), RequestError>>;

/// A region of one node.
#[derive(Clone)]
struct Region {
    address: String,
    mode: Arc<Mutex<Mode>>,
    calls: Arc<Mutex<Vec<Call>>>,
}

impl Region {
    async fn start(mode: Mode) -> Region {
        Region::start_with(mode, Behaviour::Answers).await
    }

    async fn start_with(mode: Mode, behaviour: Behaviour) -> Region {
        let (listener, address) = listener().await;
        let node = MockNode::new(view(layout(vec![member(1, address.clone())])));
        let region = Region { address, mode: Arc::new(Mutex::new(mode)), calls: Arc::default() };
        let shared = region.clone();
        let script = move |call: Call| shared.answer(call);
        tokio::spawn(MockNode { behaviour, script: Some(Arc::new(script)), ..node }.serve(listener));
        region
    }

    fn answer(&self, call: Call) -> Answer {
        self.calls.lock().unwrap().push(call.clone());
        let result = self.mode.lock().unwrap().clone()?;
        Some(Ok(vec![result; call.keys.len()]))
    }

    fn writes(&self) -> Vec<RequestId> {
        self.calls.lock().unwrap().iter().flat_map(|call| call.ids.clone()).collect()
    }

    /// For each call with writes, whether it is a first attempt.
    fn first_attempts(&self) -> Vec<bool> {
        let calls = self.calls.lock().unwrap();
        calls.iter().filter(|call| !call.ids.is_empty()).map(|call| call.has_first_attempt).collect()
    }

    fn builder(&self) -> ClientBuilder {
        Client::builder([self.address.clone()]).timeout(TIMEOUT)
    }
}

async fn client(first: &Region, second: &Region) -> Client {
    first.builder().failover(["carts*"], [second.builder()]).connect().await.unwrap()
}

fn fails(kind: &str, effect: Effect) -> Mode {
    Some(Err(RequestError::other(kind, effect, kind.to_owned())))
}

#[tokio::test]
async fn a_silent_region_delays_one_request_and_is_used_again_when_it_answers() {
    let (eu, us) = (Region::start(SILENT).await, Region::start(SERVES).await);
    let carts = client(&eu, &us).await.bucket("carts").unwrap();
    let stored = carts.put("k", "v").await.unwrap();
    assert_eq!((stored.via(), stored.attempts()), (us.address.as_str(), 2));
    for stored in carts.put_many([("a", "v"), ("b", "v")]).await {
        assert_eq!(stored.unwrap().via(), us.address);
    }
    assert!(eu.writes().iter().all(|id| *id == stored.request()));

    *eu.mode.lock().unwrap() = SERVES;
    let began = Instant::now();
    while carts.get("k").await.unwrap().via() != eu.address {
        assert!(began.elapsed() < Duration::from_secs(90), "the client has not returned");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn one_silent_node_does_not_move_a_client_whose_patience_exceeds_the_time_of_the_region() {
    let listeners = [listener().await, listener().await, listener().await];
    let members = (1..).zip(&listeners).map(|(number, (_, address))| member(number, address.clone())).collect();
    let was_asked = AtomicBool::new(false);
    let script = move |_: Call| -> Answer { was_asked.swap(true, Ordering::Relaxed).then(|| Ok(vec![Ok(())])) };
    let node = MockNode { script: Some(Arc::new(script)), ..MockNode::new(view(layout(members))) };
    let eu = Client::builder([listeners[0].1.clone()]).timeout(TIMEOUT * 2).patience(TIMEOUT * 2);
    for (listener, _) in listeners {
        tokio::spawn(node.clone().serve(listener));
    }
    let us = Region::start(SERVES).await;
    let client = eu.failover(["carts"], [us.builder()]).connect().await.unwrap();
    assert_ne!(client.bucket("carts").unwrap().put("k", "v").await.unwrap().via(), us.address);
}

#[tokio::test]
async fn a_client_starts_without_its_first_region_and_moves_only_the_named_plain_buckets() {
    let (eu, us) = (Region::start_with(SILENT, Behaviour::IsFrozen).await, Region::start(SERVES).await);
    let client = client(&eu, &us).await;
    let hasty = client.with_timeout(Duration::from_millis(100));
    hasty.bucket("local").unwrap().put("k", "v").await.unwrap_err();
    hasty.strict("carts").unwrap().put("k", "v").await.unwrap_err();
    hasty.locks("carts").unwrap().try_acquire("k", "worker", Duration::from_secs(10)).await.unwrap_err();
    let stored = client.bucket("carts-2").unwrap().put("k", "v").await.unwrap();
    assert_eq!(us.writes(), [stored.request()]);
}

#[tokio::test]
async fn a_bucket_that_is_being_filled_fails_over_or_reports_its_code() {
    let (eu, us) = (Region::start(fails(BUCKET_FILLING, Effect::TryElsewhere)).await, Region::start(SERVES).await);
    let client = client(&eu, &us).await;
    assert_eq!(client.bucket("carts").unwrap().get("k").await.unwrap().via(), us.address);
    let error = client.bucket("other").unwrap().get("k").send().await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Unavailable, Some(BUCKET_FILLING)));
}

#[tokio::test]
async fn a_write_that_too_few_regions_confirm_is_not_retried() {
    let (eu, us) = (Region::start(fails(REGIONS_NOT_MET, Effect::OutcomeUnknown)).await, Region::start(SERVES).await);
    let error = client(&eu, &us).await.bucket("carts").unwrap().put("k", "v").regions(2).send().await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::OutcomeUnknown, Some(REGIONS_NOT_MET)));
    assert_eq!((eu.writes().len(), us.writes().len()), (1, 0));
    let error = client(&eu, &us).await.counters("carts").unwrap().add("k", 1).regions(2).await.unwrap_err();
    assert_eq!((error.kind(), error.kind().is_temporary()), (ErrorKind::IncrementNotReplicated, false));
    assert_eq!((eu.writes().len(), us.writes().len()), (2, 0));
}

#[tokio::test]
async fn failover_needs_valid_bucket_patterns() {
    let eu = Region::start(SERVES).await;
    for patterns in [vec![], vec!["a*b"]] {
        let connected = eu.builder().failover(patterns, [eu.builder()]).connect().await;
        assert_eq!(connected.err().map(|error| error.kind()), Some(ErrorKind::Invalid));
    }
}

#[tokio::test]
async fn a_write_keeps_its_id_in_the_next_region_and_is_marked_only_if_it_may_have_been_applied() {
    for (mode, is_still_first) in [(fails(TOO_FEW_PRIMARIES, Effect::TryElsewhere), true), (SILENT, false)] {
        for is_typed in [false, true] {
            let eu = Region::start(mode.clone()).await;
            let us = Region::start(SERVES).await;
            let client = client(&eu, &us).await;
            let stored = match is_typed {
                true => client.sets("carts").unwrap().add("k", ["figs"]).await.unwrap().stored,
                false => client.bucket("carts").unwrap().put("k", "v").await.unwrap(),
            };
            assert_eq!([eu.writes(), us.writes()], [[stored.request()]; 2]);
            assert_eq!([eu.first_attempts(), us.first_attempts()], [[true], [is_still_first]]);
        }
    }
}
