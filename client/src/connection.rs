//! Keeps one connection to each node. The first request to a node opens the connection. A connection that dies without a
//! reset is replaced ([`starling_proto::liveness`]).

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::ids::ClusterId;
use starling_core::options::NoOptions;
use starling_proto::call_within;
use starling_proto::connection::calls_at_once;
use starling_proto::data::{DataClient, spawn_client};
use starling_proto::hello::{Class, Hello, HelloError};
use starling_proto::liveness::{Liveness, SILENCE, Watched, WhenIdle};
use starling_proto::network::{ByteStream, Network, dial};
use tokio::sync::{Notify, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout, timeout_at};

/// Longest time to open a connection.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a connection that may be dead gets to answer a ping, beyond its round trip.
const HEAD_START: Duration = Duration::from_millis(100);

/// An open connection. Two connections to one address are different values (`Arc::ptr_eq`), so a broken one is not
/// confused with its replacement.
pub(crate) type Connection = Arc<OpenConnection>;

pub(crate) struct OpenConnection {
    service: DataClient,
    /// The cluster that the handshake has asked for, if the client knew its cluster then.
    pub cluster: Option<ClusterId>,
    /// Calls above the node's limit wait here, because the node would reject them.
    pub in_flight: Semaphore,
    /// Set once the node has not understood a bulk call. An upgrade of the node ends the connection.
    pub lacks_bulk: AtomicBool,
    pinging: tokio::sync::Mutex<()>,
    liveness: Arc<Liveness>,
    /// Carries the calls. Ends with the connection.
    task: AbortHandle,
}

impl OpenConnection {
    pub fn has_answered_since(&self, then: Instant) -> bool {
        self.liveness.heard_since(then)
    }

    pub fn has_transferred_within(&self, time: Duration) -> bool {
        self.liveness.has_transferred_within(time)
    }

    /// Asks the node for a sign of life. Concurrent callers share one ping, so that a slow node gets no flood of them.
    pub async fn ping(&self, limit: Duration) {
        let asked = Instant::now();
        let _turn = self.pinging.lock().await;
        if !self.has_answered_since(asked) {
            let _permit = self.in_flight.acquire().await;
            drop(self.layout(call_within(limit), NoOptions {}).await);
        }
    }

    /// Waits for an answer until `until`. Time that the connection spends transferring long messages extends the wait,
    /// up to `deadline`, so that a slow link is not mistaken for a silent node.
    ///
    /// # Errors
    /// On a timeout, returns the time at which the wait ended.
    pub async fn wait_for<T>(
        &self,
        mut answer: impl Future<Output = T> + Unpin,
        until: Instant,
        deadline: Instant,
    ) -> Result<T, Instant> {
        let (before, mut limit) = (self.liveness.transfer_time(), until);
        loop {
            if let Ok(answer) = timeout_at(limit, &mut answer).await {
                return Ok(answer);
            }
            let extended = deadline.min(until + (self.liveness.transfer_time() - before));
            if extended <= limit {
                return Err(limit);
            }
            limit = extended;
        }
    }
}

impl Deref for OpenConnection {
    type Target = DataClient;

    fn deref(&self) -> &DataClient {
        &self.service
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Connections by address. The next request replaces one that broke.
pub(crate) struct ConnectionPool {
    network: Arc<dyn Network>,
    slots: Mutex<BTreeMap<String, Arc<Slot>>>,
    /// Notified when a connection is silent. The other connections may have died too, so they are pinged.
    doubts: Arc<Notify>,
}

/// The connection to one address.
#[derive(Default)]
struct Slot {
    open: Mutex<Option<Connection>>,
    /// Held while dialling, so that concurrent requests open one connection.
    dialling: tokio::sync::Mutex<()>,
}

/// Opens the connections of a slot.
struct Dialler {
    network: Arc<dyn Network>,
    address: String,
    cluster: Option<ClusterId>,
    slot: Weak<Slot>,
    doubts: Arc<Notify>,
}

impl ConnectionPool {
    pub fn new(network: Arc<dyn Network>) -> ConnectionPool {
        ConnectionPool { network, slots: Mutex::default(), doubts: Arc::default() }
    }

    pub fn network(&self) -> &dyn Network {
        &*self.network
    }

    /// The connection to this address, if there is one.
    pub fn established(&self, address: &str) -> Option<Connection> {
        lock(&self.slots).get(address)?.get()
    }

    /// Returns the connection to this address, and opens it first if there is none.
    pub async fn get(&self, address: &str, cluster: Option<ClusterId>) -> Result<Connection, HelloError> {
        let slot = self.slot(address);
        if let Some(connection) = slot.get() {
            return Ok(connection);
        }
        let _guard = slot.dialling.lock().await;
        match slot.get() {
            Some(connection) => Ok(connection),
            None => Ok(slot.put(self.dial(address, cluster, &slot).await?)),
        }
    }

    /// Waits for the dials of this address that have already begun.
    pub async fn after_dial(&self, address: &str) {
        drop(self.slot(address).dialling.lock().await);
    }

    /// Opens a second connection to replace one that may be dead. Returns `None` if the old connection answers first,
    /// or if the node refuses a second connection.
    pub async fn another(
        &self,
        address: &str,
        cluster: Option<ClusterId>,
        doubtful: &Connection,
        round_trip: Duration,
    ) -> Option<Connection> {
        let asked = Instant::now();
        let limit = HEAD_START + round_trip;
        drop(timeout(limit, doubtful.ping(limit)).await);
        let slot = self.slot(address);
        let _guard = slot.dialling.lock().await;
        match slot.get() {
            Some(open) if !Arc::ptr_eq(&open, doubtful) => Some(open),
            Some(open) if open.has_answered_since(asked) => None,
            Some(_) | None => Some(slot.put(self.dial(address, cluster, &slot).await.ok()?)),
        }
    }

    async fn dial(
        &self,
        address: &str,
        cluster: Option<ClusterId>,
        slot: &Arc<Slot>,
    ) -> Result<Connection, HelloError> {
        let dialler = Arc::new(Dialler {
            network: Arc::clone(&self.network),
            address: address.to_owned(),
            cluster,
            slot: Arc::downgrade(slot),
            doubts: Arc::clone(&self.doubts),
        });
        dialler.open().await
    }

    /// Whether the node accepts clients of this cluster. This is also true if the cluster has got a new id meanwhile.
    pub async fn belongs_to(&self, address: &str, cluster: ClusterId) -> bool {
        let hello = Hello::of_client(Class::Data, Some(cluster));
        dial(&*self.network, address, &hello, DIAL_TIMEOUT).await.is_ok()
    }

    /// Removes a broken connection. Returns false if it has already been replaced.
    pub fn remove(&self, address: &str, broken: &Connection) -> bool {
        self.slot(address).remove(broken)
    }

    /// Removes the connection to this address if it meets the condition. Its calls in flight continue.
    pub fn remove_if(&self, address: &str, condition: impl FnOnce(&OpenConnection) -> bool) {
        if let Some(open) = self.established(address).filter(|open| condition(open)) {
            self.remove(address, &open);
        }
    }

    fn slot(&self, address: &str) -> Arc<Slot> {
        let mut slots = lock(&self.slots);
        Arc::clone(slots.entry(address.to_owned()).or_default())
    }
}

impl Slot {
    fn get(&self) -> Option<Connection> {
        lock(&self.open).clone().filter(|open| !open.task.is_finished())
    }

    fn put(&self, connection: Connection) -> Connection {
        *lock(&self.open) = Some(Arc::clone(&connection));
        connection
    }

    fn remove(&self, broken: &Connection) -> bool {
        let mut open = lock(&self.open);
        open.take_if(|open| Arc::ptr_eq(open, broken));
        open.is_none()
    }
}

impl Dialler {
    // Boxed, because the task of a connection opens the next one.
    fn open(self: Arc<Self>) -> BoxFuture<'static, Result<Connection, HelloError>> {
        async move {
            let hello = Hello::of_client(Class::Data, self.cluster);
            let (stream, welcome) = dial(&*self.network, &self.address, &hello, DIAL_TIMEOUT).await?;
            let carry = |node, liveness, calls| self.carry(node, liveness, calls);
            Ok(connection_over(stream, welcome.protocol, hello.cluster, carry))
        }
        .boxed()
    }

    /// Carries the calls of a connection until it ends. If it falls silent, another one replaces it.
    async fn carry(self: Arc<Self>, node: DataClient, liveness: Arc<Liveness>, mut calls: BoxFuture<'static, ()>) {
        // Any answer shows that the connection is alive, even a refusal.
        let ping = || node.layout(call_within(SILENCE), NoOptions {});
        let dial_again = || {
            self.doubts.notify_waiters();
            Arc::clone(&self).open().map(Result::ok)
        };
        let answer_doubts = async {
            loop {
                self.doubts.notified().await;
                drop(ping().await);
            }
        };
        let replacement = tokio::select! {
            () = &mut calls => return,
            () = answer_doubts => return,
            replacement = liveness.replacement(ping, dial_again) => replacement,
        };
        if let Some(slot) = self.slot.upgrade() {
            // Dropping the old connection ends this task, unless calls are in flight.
            drop(slot.put(replacement));
        }
        liveness.finish(calls).await;
    }
}

/// `carry` returns the task that carries the calls.
fn connection_over<F>(
    stream: impl ByteStream,
    protocol: u16,
    cluster: Option<ClusterId>,
    carry: impl FnOnce(DataClient, Arc<Liveness>, BoxFuture<'static, ()>) -> F,
) -> Connection
where
    F: Future<Output = ()> + Send + 'static,
{
    let liveness = Liveness::new(WhenIdle::Sleep);
    let (service, calls) = spawn_client(Watched::new(stream, &liveness), protocol);
    let task = tokio::spawn(carry(service.clone(), Arc::clone(&liveness), calls.boxed())).abort_handle();
    let in_flight = Semaphore::new(calls_at_once(Class::Data));
    Arc::new(OpenConnection {
        service,
        cluster,
        in_flight,
        lacks_bulk: AtomicBool::new(false),
        pinging: Default::default(),
        liveness,
        task,
    })
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use starling_proto::hello::PROTOCOLS;

    use super::*;

    #[tokio::test]
    async fn the_replacement_of_a_broken_connection_stays_when_another_request_reports_the_broken_one() {
        let connection = || {
            let (stream, _other_end) = tokio::io::duplex(64);
            connection_over(stream, PROTOCOLS.newest, None, |_, _, _| std::future::pending())
        };
        let slot = Slot::default();
        let (broken, fresh) = (slot.put(connection()), connection());
        assert!(slot.remove(&broken));
        assert!(slot.get().is_none());
        slot.put(Arc::clone(&fresh));
        assert!(!slot.remove(&broken));
        assert!(slot.get().is_some_and(|open| Arc::ptr_eq(&open, &fresh)));
    }
}
