//! Sends calls as an AWS SDK behind a load balancer does: each retry goes to another node.

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Bytes;
use hyper::http::request::Builder;
use rand::seq::IteratorRandom as _;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::http::{HttpConnection, dynamodb_request};
use crate::plan::NodeNumber;
use crate::test_cluster::{ProcessState, REQUEST_TIMEOUT, TestCluster};

/// The timeout of each attempt. The first timeouts are short, so that retries race with attempts that still run.
const ATTEMPT_SECONDS: [u64; 4] = [1, 2, 4, 12];
const MAX_PAUSE: Duration = Duration::from_millis(50);
/// The chance that a call moves to another node. Without such moves, a restarted node would get no requests.
const SWITCH_NODE_PROBABILITY: f64 = 0.05;

pub struct Sdk {
    cluster: Arc<TestCluster>,
    /// The node beside which the client runs. In a network partition, the client stays on the side of that node.
    colocated_with: Option<NodeNumber>,
    node: NodeNumber,
    connection: Option<HttpConnection>,
}

/// The last error of a call.
#[derive(Debug)]
pub struct Failure {
    /// The name of the error type, or what happened to the connection.
    pub name: String,
    pub body: Value,
    pub is_retryable: bool,
    /// Whether any attempt had an unknown outcome.
    pub may_have_written: bool,
}

impl Sdk {
    pub fn new(cluster: Arc<TestCluster>, colocated_with: Option<NodeNumber>) -> Sdk {
        Sdk { cluster, colocated_with, node: NodeNumber(1), connection: None }
    }

    pub async fn call(&mut self, operation: &str, request: &Value) -> Result<Value, Failure> {
        let (body, invocation) = (Bytes::from(request.to_string()), rand::random::<u128>());
        let (mut attempt, mut may_have_written) = (1_usize, false);
        loop {
            if attempt > 1
                || self.connection.is_none()
                || !self.may_use(self.node)
                || rand::random_bool(SWITCH_NODE_PROBABILITY)
            {
                self.move_to_another_node();
            }
            let limit = Duration::from_secs(ATTEMPT_SECONDS[attempt - 1]);
            let result = self.attempt(dynamodb_request(operation, invocation, attempt), body.clone(), limit).await;
            let failure = match result {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            may_have_written |= failure.may_have_written;
            if !failure.is_retryable || attempt == ATTEMPT_SECONDS.len() {
                return Err(Failure { may_have_written, ..failure });
            }
            attempt += 1;
            sleep(MAX_PAUSE.mul_f64(rand::random())).await;
        }
    }

    fn may_use(&self, node: NodeNumber) -> bool {
        self.cluster.process(node) != ProcessState::Absent
            && self.colocated_with.is_none_or(|home| !self.cluster.colocated_client_cut_off_from(home).contains(&node))
    }

    fn move_to_another_node(&mut self) {
        let others = self.cluster.numbers().filter(|node| *node != self.node && self.may_use(*node));
        let next = others.choose(&mut rand::rng());
        (self.node, self.connection) = (next.or(self.colocated_with).unwrap_or(self.node), None);
    }

    async fn attempt(&mut self, request: Builder, body: Bytes, limit: Duration) -> Result<Value, Failure> {
        let connection = match self.connection.take() {
            Some(connection) => Some(connection),
            None => timeout(limit, Box::pin(connect(&self.cluster, self.node))).await.ok().flatten(),
        };
        let mut connection = connection.ok_or_else(Failure::not_sent)?;
        let Ok(Ok(reply)) = timeout(limit, connection.exchange(request, body)).await else {
            let name = "the connection was lost, or timed out".to_owned();
            return Err(Failure { name, may_have_written: true, ..Failure::not_sent() });
        };
        self.connection = Some(connection);
        let body: Value = serde_json::from_slice(reply.body()).unwrap_or_default();
        match reply.status().as_u16() {
            200 if body.is_object() => Ok(body),
            status => Err(Failure::of_response(status, body)),
        }
    }
}

/// Asks the node for its address each time, because a restarted node may have another HTTP port.
async fn connect(cluster: &TestCluster, node: NodeNumber) -> Option<HttpConnection> {
    let control = cluster.control(node).await.ok()?;
    let address = control.http_address(REQUEST_TIMEOUT).await.ok()??;
    HttpConnection::open(address).await.ok()
}

impl Failure {
    pub fn of_response(status: u16, body: Value) -> Failure {
        let name = body["__type"].as_str().and_then(|name| name.rsplit('#').next());
        let name = name.map_or_else(|| format!("HTTP status {status} without an error type"), str::to_owned);
        let is_retryable = matches!(status, 500 | 503) || name == "ThrottlingException";
        Failure { name, body, is_retryable, may_have_written: status == 500 }
    }

    fn not_sent() -> Failure {
        let name = "the node could not be reached over HTTP".to_owned();
        Failure { name, body: Value::Null, is_retryable: true, may_have_written: false }
    }
}
