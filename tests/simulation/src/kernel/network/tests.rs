//! Two processes on two hosts, one of which sends ten numbers to the other.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use starling_proto::network::{Listener as _, Network as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{HostId, LinkQuality, Network, NetworkHandle, NetworkObserver};
use crate::kernel::host::Process;
use crate::kernel::rng::{self, rng_for};
use crate::kernel::time::{self, SimTime, TICK};

struct NoObserver;
impl NetworkObserver for NoObserver {}

const SENDER: HostId = HostId(0);
const RECEIVER: HostId = HostId(1);

struct TwoHosts {
    network: Network,
    sender: Process,
    receiver: Option<Process>,
    now: SimTime,
}

type Received = Arc<Mutex<Vec<String>>>;

impl TwoHosts {
    fn new() -> TwoHosts {
        rng::seed_system_rng(1);
        time::start_simulation();
        let network = Network::new(2, rng_for(1, "network"), Box::new(NoObserver));
        TwoHosts { network, sender: Process::start("sender"), receiver: None, now: time::now() }
    }

    /// Two hosts in the middle of the transfer: the first numbers have arrived, and the rest have not.
    fn amid_transfer() -> (TwoHosts, Received) {
        let mut hosts = TwoHosts::new();
        let received = hosts.start_receiver();
        hosts.start_sender();
        hosts.run_for(Duration::from_millis(45));
        (hosts, received)
    }

    /// Accepts one connection, and records each byte and how the connection ends.
    fn start_receiver(&mut self) -> Received {
        let network = self.network.attach_process(RECEIVER);
        let received = Received::default();
        let (process, log) = (Process::start("receiver"), Arc::clone(&received));
        process.spawn(async move {
            let mut stream = network.listen().accept().await.unwrap();
            let mut byte = [0];
            loop {
                let (entry, is_last) = match stream.read(&mut byte).await {
                    Ok(0) => ("end".to_owned(), true),
                    Ok(_) => (byte[0].to_string(), false),
                    Err(error) => (error.kind().to_string(), true),
                };
                log.lock().unwrap().push(entry);
                if is_last {
                    return;
                }
            }
        });
        self.receiver = Some(process);
        received
    }

    fn start_sender(&self) {
        self.sender.spawn(send_numbers(self.network.attach_process(SENDER)));
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            let next = self.now + TICK;
            self.network.deliver(self.now);
            self.sender.run_until(self.now, next, false);
            if let Some(receiver) = &mut self.receiver {
                receiver.run_until(self.now, next, false);
            }
            self.now = next;
            time::advance_to(next);
        }
    }
}

/// Sends 0 to 9, one every ten milliseconds, and closes the connection.
async fn send_numbers(network: NetworkHandle) {
    let mut stream = network.connect(&RECEIVER.address().to_string()).await.unwrap();
    for number in 0..10u8 {
        if stream.write_all(&[number]).await.is_err() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn text(received: &Received) -> String {
    received.lock().unwrap().join(" ")
}

const ALL: &str = "0 1 2 3 4 5 6 7 8 9 end";

#[test]
fn a_lossy_link_delivers_everything_in_order() {
    let mut hosts = TwoHosts::new();
    let lossy = LinkQuality { delay: Duration::from_millis(1), jitter: Duration::from_millis(80), loss: 0.3 };
    hosts.network.set_default_quality(lossy);
    let received = hosts.start_receiver();
    hosts.start_sender();
    hosts.run_for(Duration::from_secs(20));
    assert_eq!(text(&received), ALL);
}

#[test]
fn segments_wait_at_a_cut_link_until_it_is_repaired() {
    let (mut hosts, received) = TwoHosts::amid_transfer();
    hosts.network.cut((SENDER, RECEIVER));
    hosts.run_for(Duration::from_secs(5));
    let before = text(&received);
    assert!(before.starts_with("0 1") && !before.contains('9'), "{before}");
    hosts.network.repair((SENDER, RECEIVER));
    hosts.run_for(Duration::from_secs(1));
    assert_eq!(text(&received), ALL);
}

#[test]
fn a_killed_process_resets_its_connections_and_a_host_without_power_does_not() {
    for (loses_power, last_entry) in [(false, "connection reset"), (true, "")] {
        let (mut hosts, received) = TwoHosts::amid_transfer();
        if loses_power {
            hosts.network.power_off(SENDER)
        } else {
            hosts.network.end_process(SENDER)
        }
        hosts.sender = Process::start("idle");
        hosts.run_for(Duration::from_secs(1));
        let received = text(&received);
        assert_eq!(received.trim_start_matches(|c: char| c.is_ascii_digit() || c == ' '), last_entry, "{received}");
    }
}

#[test]
fn a_connection_is_refused_if_no_process_listens() {
    let mut hosts = TwoHosts::new();
    let error = Arc::new(Mutex::new(None));
    let (network, seen) = (hosts.network.attach_process(SENDER), Arc::clone(&error));
    hosts.sender.spawn(async move {
        let result = network.connect(&RECEIVER.address().to_string()).await;
        *seen.lock().unwrap() = result.err().map(|error| error.kind());
    });
    hosts.run_for(Duration::from_millis(20));
    assert_eq!(*error.lock().unwrap(), Some(std::io::ErrorKind::ConnectionRefused));
}

#[test]
fn timers_of_a_paused_process_fire_when_it_resumes() {
    let mut hosts = TwoHosts::new();
    let wake_ups = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&wake_ups);
    hosts.sender.spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            seen.lock().unwrap().push(time::now().since_start().as_millis());
        }
    });
    hosts.run_for(Duration::from_millis(250));
    hosts.sender.pause();
    hosts.run_for(Duration::from_millis(1_000));
    assert_eq!(wake_ups.lock().unwrap().len(), 2);
    hosts.sender.resume();
    hosts.run_for(Duration::from_millis(10));
    let wake_ups = wake_ups.lock().unwrap();
    assert!(wake_ups.len() == 3 && wake_ups[2] >= 1_250, "{wake_ups:?}");
}

#[test]
fn a_silenced_connection_says_nothing_until_tcp_gives_it_up() {
    let (mut hosts, received) = TwoHosts::amid_transfer();
    assert!(hosts.network.silence_connections(&BTreeSet::from([(SENDER, RECEIVER)]), None));
    hosts.run_for(Duration::from_secs(5));
    let before = text(&received);
    assert!(before.starts_with("0 1") && !before.contains('9'), "{before}");
    hosts.run_for(Duration::from_secs(20));
    assert_eq!(text(&received), format!("{before} connection reset"));
}

#[test]
fn tcp_gives_up_an_idle_connection_whose_peer_has_lost_power() {
    let (mut hosts, received) = TwoHosts::amid_transfer();
    hosts.sender.pause();
    hosts.network.power_off(SENDER);
    hosts.run_for(Duration::from_secs(5));
    let before = text(&received);
    hosts.run_for(Duration::from_secs(20));
    assert_eq!(text(&received), format!("{before} connection reset"));
}

#[test]
fn delayed_data_arrives_after_its_sender_has_closed_the_connection() {
    let (mut hosts, received) = TwoHosts::amid_transfer();
    hosts.network.delay_connections(&BTreeSet::from([(SENDER, RECEIVER)]), Duration::from_secs(2));
    hosts.run_for(Duration::from_secs(1));
    assert!(!text(&received).contains('9'));
    hosts.run_for(Duration::from_secs(2));
    assert_eq!(text(&received), ALL);
}

#[test]
fn a_public_address_names_the_region_and_the_host() {
    let public = HostId::from_address(&RECEIVER.in_region(2).address().to_string()).unwrap();
    assert_eq!((public.region(), public.local()), (Some(2), RECEIVER));
}
