//! A whole run: the warm-up, then the measurement.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};

use crate::client::Client;
use crate::keys::{Distribution, KeySpace};
use crate::measurements::{Measured, Measurement, Recorder};
use crate::schedule::{Pace, Phase, Schedule};
use crate::store::Store;
use crate::workload::Workload;

/// How long after the end of an open loop its queued operations may still start.
pub const DRAIN: Duration = Duration::from_secs(10);
/// Up to this number of clients, each has its own recorder, so that clients do not wait for each other. Beyond it they
/// share recorders, because histograms are large.
const MOST_RECORDERS: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Load {
    pub workload: Workload,
    pub distribution: Distribution,
    /// The keys from 0 up to this number exist already. Inserts create those above.
    pub keys: u64,
    pub pace: Pace,
    /// Operations that start in this time are not measured.
    pub warm_up: Duration,
    /// The length of the measurement, which follows the warm-up.
    pub duration: Duration,
}

/// A run in progress. Dropping it aborts all operations.
pub struct Running<K> {
    workload: Workload,
    schedule: Arc<Schedule>,
    recorders: Vec<Arc<Recorder<K>>>,
    clients: JoinSet<()>,
}

/// The state of a run, for a progress line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    pub phase: Phase,
    /// How long the phase has lasted.
    pub elapsed: Duration,
    /// Successful operations since the warm-up.
    pub operations: u64,
    pub errors: u64,
    pub p50: Duration,
    pub p99: Duration,
}

#[derive(Debug, thiserror::Error)]
#[error("a client of the load has panicked")]
pub struct ClientPanicked(#[from] JoinError);

impl Load {
    /// Starts one task for each store, in the current tokio runtime. Store `i` of `n` writes the keys `k` with `k % n == i`.
    ///
    /// # Panics
    /// If there is no store, or fewer keys than stores, if the shares of the workload do not add up to 100, or if the rate of
    /// an open loop is not positive.
    pub fn start<S: Store>(self, stores: Vec<S>) -> Running<S::ErrorKind> {
        self.start_with_drain(stores, DRAIN)
    }

    /// Like [`Load::start`], with another time in place of [`DRAIN`].
    pub fn start_with_drain<S: Store>(self, stores: Vec<S>, drain: Duration) -> Running<S::ErrorKind> {
        self.check(stores.len());
        let keys = Arc::new(KeySpace::new(self.distribution, self.keys, stores.len() as u64));
        let recorders: Vec<_> = stores.iter().take(MOST_RECORDERS).map(|_| Arc::new(Recorder::new())).collect();
        let schedule = Arc::new(Schedule::new(self.pace, self.warm_up, self.duration, drain));
        let mut clients = JoinSet::new();
        for ((number, store), recorder) in (0..).zip(stores).zip(recorders.iter().cycle()) {
            let client = Client {
                number,
                store,
                workload: self.workload,
                keys: Arc::clone(&keys),
                schedule: Arc::clone(&schedule),
                recorder: Arc::clone(recorder),
                rng: rand::make_rng(),
            };
            clients.spawn(client.run());
        }
        Running { workload: self.workload, schedule, recorders, clients }
    }

    fn check(&self, stores: usize) {
        assert!(stores > 0, "a load needs a store");
        assert!(self.keys >= stores as u64, "{stores} stores need as many keys, and there are {}", self.keys);
        let shares: u32 = self.workload.shares().into_iter().map(|(_, share)| u32::from(share)).sum();
        assert_eq!(shares, 100, "the shares of a workload add up to 100%");
        if let Pace::Open { per_second } = self.pace {
            assert!(per_second > 0.0, "{per_second} operations per second are no load");
        }
    }
}

impl<K: Ord + Clone> Running<K> {
    /// What has happened since the warm-up.
    pub fn progress(&self) -> Progress {
        let (phase, elapsed) = self.schedule.phase();
        let mut all = Measurement::nothing();
        for measurement in self.measured().operations.values() {
            all.add(measurement);
        }
        let at = |quantile| Duration::from_micros(all.micros.value_at_quantile(quantile));
        Progress { phase, elapsed, operations: all.micros.len(), errors: all.errors, p50: at(0.5), p99: at(0.99) }
    }

    /// The successful operations since the warm-up. This is far cheaper than [`Running::progress`], which adds up
    /// histograms.
    pub fn succeeded(&self) -> u64 {
        self.recorders.iter().map(|recorder| recorder.succeeded()).sum()
    }

    /// Like [`Running::succeeded`], for the client with the fewest successes. More than 64 clients are counted in 64 groups.
    pub fn fewest_succeeded(&self) -> u64 {
        self.recorders.iter().map(|recorder| recorder.succeeded()).min().unwrap_or(0)
    }

    /// Ends the run early. Operations in flight are finished, and the queue is drained.
    pub fn stop(&self) {
        self.schedule.stop();
    }

    /// Like [`Running::stop`], but queued operations count as unstarted.
    pub fn cancel(&self) {
        self.schedule.cancel();
    }

    /// Waits until the warm-up is over, or the run is stopped. Cancel-safe.
    pub async fn warmed_up(&self) {
        self.schedule.warmed_up().await;
    }

    /// Waits for the end of the run, for the drain, and for the operations in flight. Cancel-safe.
    ///
    /// # Errors
    /// [`ClientPanicked`] if a store panicked.
    pub async fn wait(&mut self) -> Result<(), ClientPanicked> {
        while let Some(ended) = self.clients.join_next().await {
            ended?;
        }
        Ok(())
    }

    /// Waits like [`Running::wait`], and returns the result.
    ///
    /// # Errors
    /// [`ClientPanicked`] if a store panicked.
    pub async fn finish(mut self) -> Result<Measured<K>, ClientPanicked> {
        self.wait().await?;
        Ok(Measured { unstarted: self.schedule.unstarted(), ..self.measured() })
    }

    fn measured(&self) -> Measured<K> {
        Measured::collect(self.workload, self.schedule.measured_time(), &self.recorders)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Mutex;

    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::measurements::ErrorCount;
    use crate::store::StoreError;
    use crate::workload::Operation;

    const LOAD: Load = Load {
        workload: Workload::GET,
        distribution: Distribution::Uniform,
        keys: 10,
        pace: Pace::Closed,
        warm_up: Duration::ZERO,
        duration: Duration::from_secs(1),
    };

    type Answer = Result<(), StoreError<&'static str>>;

    /// A store whose function gives the delay in milliseconds and the answer for each operation.
    struct MockStore(Box<dyn FnMut(Operation, u64) -> (u64, Answer) + Send>);

    impl MockStore {
        fn new(answer: impl FnMut(Operation, u64) -> (u64, Answer) + Send + 'static) -> MockStore {
            MockStore(Box::new(answer))
        }

        async fn answer(&mut self, operation: Operation, key: u64) -> Answer {
            let (millis, answer) = (self.0)(operation, key);
            sleep(Duration::from_millis(millis)).await;
            answer
        }
    }

    impl Store for MockStore {
        type ErrorKind = &'static str;

        async fn get(&mut self, key: u64) -> Answer {
            self.answer(Operation::Get, key).await
        }

        async fn put(&mut self, key: u64) -> Answer {
            self.answer(Operation::Put, key).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_open_loop_counts_the_wait_for_a_free_client() {
        let mut delays = [250].into_iter().chain(std::iter::repeat(1));
        let store = MockStore::new(move |_, _| (delays.next().unwrap(), Ok(())));
        let load = Load { pace: Pace::Open { per_second: 10.0 }, ..LOAD };
        let measured = load.start(vec![store]).finish().await.unwrap();
        let micros = &measured.operations[&Operation::Get].micros;
        // The second operation was due after 100 ms and ended after 251 ms, the third was due after 200 ms.
        assert_eq!([250_000, 151_000, 52_000, 1_000].map(|latency| micros.count_at(latency)), [1, 1, 1, 7]);
        assert_eq!(micros.len(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn operations_that_are_queued_at_the_end_are_measured_and_lengthen_the_run() {
        let load = Load { pace: Pace::Open { per_second: 10.0 }, ..LOAD };
        let measured = load.start(vec![MockStore::new(|_, _| (300, Ok(())))]).finish().await.unwrap();
        let micros = &measured.operations[&Operation::Get].micros;
        // The last operation was due after 900 ms, and ran from 2,700 to 3,000 ms.
        assert_eq!((micros.len(), micros.count_at(2_100_000), measured.unstarted), (10, 1, 0));
        assert_eq!(measured.elapsed, Duration::from_millis(2_700));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_run_counts_its_queue_without_the_warm_up_and_does_not_drain_it() {
        let load = Load { pace: Pace::Open { per_second: 1e9 }, warm_up: Duration::from_secs(1), ..LOAD };
        let stores: Vec<_> = (0..3).map(|_| MockStore::new(|_, _| (400, Ok(())))).collect();
        let (started, running) = (Instant::now(), load.start(stores));
        sleep(Duration::from_millis(1_500)).await;
        running.cancel();
        let measured = running.finish().await.unwrap();
        assert_eq!(measured.operations[&Operation::Get].micros.len(), 3, "the queue of the warm-up is dropped");
        assert_eq!(measured.unstarted, 500_000_000 - 3);
        assert_eq!(started.elapsed(), Duration::from_millis(1_600));
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_measures_waiting_operations_and_counts_the_rest_as_unstarted() {
        let load = Load { pace: Pace::Open { per_second: 10.0 }, ..LOAD };
        let running = load.start_with_drain(vec![MockStore::new(|_, _| (300, Ok(())))], Duration::from_secs(1));
        let measured = running.finish().await.unwrap();
        let gets = &measured.operations[&Operation::Get];
        // The seventh operation was due after 600 ms, and ended after 2,100 ms.
        assert_eq!((gets.micros.len(), gets.micros.count_at(1_500_000), measured.unstarted), (7, 1, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stopped_run_drains_only_the_operations_that_were_due() {
        let load = Load { pace: Pace::Open { per_second: 10.0 }, ..LOAD };
        let running = load.start_with_drain(vec![MockStore::new(|_, _| (300, Ok(())))], Duration::from_secs(10));
        sleep(Duration::from_millis(450)).await;
        running.stop();
        let measured = running.finish().await.unwrap();
        let gets = &measured.operations[&Operation::Get];
        assert_eq!((gets.micros.len(), gets.errors, measured.unstarted), (5, 0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_loop_waits_for_each_answer() {
        let measured = LOAD.start(vec![MockStore::new(|_, _| (100, Ok(())))]).finish().await.unwrap();
        let micros = &measured.operations[&Operation::Get].micros;
        assert_eq!((micros.len(), micros.count_at(100_000)), (10, 10));
    }

    #[tokio::test(start_paused = true)]
    async fn the_warm_up_is_not_measured() {
        let (warm_up, duration) = (Duration::from_secs(1), Duration::from_secs(2));
        let load = Load { pace: Pace::Open { per_second: 100.0 }, warm_up, duration, ..LOAD };
        let running = load.start((0..2).map(|_| MockStore::new(|_, _| (1, Ok(())))).collect::<Vec<_>>());
        sleep(Duration::from_millis(500)).await;
        let progress = running.progress();
        assert_eq!((progress.phase, progress.elapsed.as_millis(), progress.operations), (Phase::WarmUp, 500, 0));
        running.warmed_up().await;
        sleep(Duration::from_millis(500)).await;
        let progress = running.progress();
        assert_eq!((progress.phase, progress.elapsed.as_millis()), (Phase::Measuring, 500));
        assert!((49..=51).contains(&progress.operations), "{progress:?}");
        let measured = running.finish().await.unwrap();
        assert_eq!((measured.operations[&Operation::Get].micros.len(), measured.elapsed), (200, duration));
    }

    #[tokio::test(start_paused = true)]
    async fn each_kind_of_error_is_counted_with_its_first_example() {
        let mut request = 0_usize;
        let store = MockStore::new(move |_, _| {
            request += 1;
            let error = |kind| Err(StoreError { kind, message: format!("request {request}") });
            (100, [error("refused"), error("timeout"), Ok(())][request % 3].clone())
        });
        let measured = LOAD.start(vec![store]).finish().await.unwrap();
        let gets = &measured.operations[&Operation::Get];
        assert_eq!((gets.micros.len(), gets.errors), (3, 7));
        let count = |count, example: &str| ErrorCount { count, example: example.to_owned() };
        let expected = [("refused", count(3, "request 3")), ("timeout", count(4, "request 1"))];
        assert_eq!(measured.errors, BTreeMap::from(expected));
    }

    #[tokio::test(start_paused = true)]
    async fn clients_write_their_own_keys_and_read_only_keys_that_exist() {
        for distribution in [Distribution::Uniform, Distribution::Zipfian, Distribution::Latest] {
            let existing = Arc::new(Mutex::new((0..LOAD.keys).collect::<BTreeSet<u64>>()));
            let store = |client: u64| {
                let existing = Arc::clone(&existing);
                MockStore::new(move |operation, key| {
                    let mut existing = existing.lock().unwrap();
                    if operation == Operation::Put {
                        assert_eq!(key % 3, client, "client {client} wrote key {key}");
                        existing.insert(key);
                    }
                    assert!(existing.contains(&key), "client {client} read key {key}");
                    (client + 1, Ok(()))
                })
            };
            let workload = Workload { gets: 25, puts: 25, inserts: 25, modifies: 25, ranges: 0 };
            let load = Load { workload, distribution, ..LOAD };
            let measured = load.start((0..3).map(store).collect::<Vec<_>>()).finish().await.unwrap();
            let inserts = measured.operations[&Operation::Insert].micros.len();
            assert_eq!(existing.lock().unwrap().len() as u64, LOAD.keys + inserts);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stopped_run_ends_at_once() {
        let load = Load { pace: Pace::Open { per_second: 0.001 }, duration: Duration::from_secs(3_600), ..LOAD };
        let (started, running) = (Instant::now(), load.start(vec![MockStore::new(|_, _| (1, Ok(())))]));
        sleep(Duration::from_secs(5)).await;
        running.stop();
        let measured = running.finish().await.unwrap();
        assert_eq!((measured.elapsed, started.elapsed()), (Duration::from_secs(5), Duration::from_secs(5)));
        assert_eq!(measured.operations[&Operation::Get].micros.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_without_one_of_its_clients_has_no_result() {
        let running = LOAD.start(vec![MockStore::new(|_, _| panic!("the store has a bug"))]);
        assert!(running.finish().await.is_err());
    }
}
