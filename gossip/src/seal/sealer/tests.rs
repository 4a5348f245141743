use proptest::prelude::*;
use starling_core::keyring::SecretKey;

use super::*;
use crate::seal::MAX_AGE;
use crate::seal::addressees::MAX_UNANSWERED;
use crate::seal::sessions::MAX_SESSIONS;

const START: WallTime = WallTime(1_767_225_600_000);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

struct Node {
    sealer: Sealer,
    address: SocketAddr,
    now: WallTime,
}

impl Node {
    fn seal(&mut self, to: &Node, message: &[u8]) -> Vec<u8> {
        let [datagram] = self.sealer.seal(to.address, message, self.now).unwrap().try_into().unwrap();
        datagram
    }

    fn open(&mut self, from: &Node, datagram: &[u8]) -> Opened {
        self.sealer.open(from.address, datagram, self.now)
    }

    /// Sends a message, and delivers the challenge and the proof that it may cause.
    fn tell(&mut self, to: &mut Node, message: &[u8]) -> Option<Vec<u8>> {
        let datagram = self.seal(to, message);
        let opened = to.open(self, &datagram);
        let Some(challenge) = opened.reply else { return opened.message };
        let proof = self.open(to, &challenge).reply?;
        to.open(self, &proof).message
    }

    fn reaches(&mut self, to: &mut Node) -> bool {
        self.tell(to, b"hello").is_some_and(|message| message == b"hello")
    }
}

fn keys(byte: u8) -> Keyring {
    Keyring::new(SecretKey([byte; 32]), START)
}

fn node(number: u8) -> Node {
    run_of(number, SealMode::Require, SessionId([number; 16]))
}

fn run_of(number: u8, mode: SealMode, session: SessionId) -> Node {
    let sealer = Sealer::new(format!("n{number}").parse().unwrap(), "flock", mode, keys(7), session);
    Node { sealer, address: ([10, 0, 0, number], 7400).into(), now: START }
}

fn acquainted() -> (Node, Node) {
    let (mut n1, mut n2) = (node(1), node(2));
    assert!(n1.reaches(&mut n2) && n2.reaches(&mut n1));
    (n1, n2)
}

fn wait(duration: Duration, nodes: [&mut Node; 2]) {
    for node in nodes {
        node.now = node.now.after(duration);
    }
}

/// The outcome of a refused datagram: no message is delivered, and no reply is sent.
fn dropped(reason: Rejection) -> Opened {
    Opened { rejection: Some(reason), ..Opened::default() }
}

/// The expected bytes were computed with Python's `cryptography`, from the description of the format.
#[test]
fn the_bytes_of_a_message_a_challenge_and_a_proof_do_not_change() {
    let (mut n1, mut n2) = (node(1), node(2));
    let message = n1.seal(&n2, b"hello");
    let challenge = n2.open(&n1, &message).reply.unwrap();
    let proof = n1.open(&n2, &challenge).reply.unwrap();
    let both = run_of(1, SealMode::Prefer, SessionId([1; 16])).seal(&n2, b"hello");
    assert_eq!(both, [b"hello", &message[..], &[0, 66]].concat());
    let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let expected = [
        "5354470100000001010101010101010101010101010101010000000000000000\
         26b7e09dac8698b137097b1258477c6b32d53a4a2676098e8044cbb7b0f72d4b770f",
        "5354470100000001020202020202020202020202020202020000000000000000\
         c8581b11f51242380edef9ed2e3f1208ead79ff52693f9019a31bcdeda21a5e42c088da17e1f1375b437f1be6cac9bac95ad\
         840b2d150f",
        "5354470100000001010101010101010101010101010101010000000000000001\
         e3a996d4b0900c156647fdf7552873a59764b0839c09ca03c1af72a3e2ad9590d779a846b6929ce461ee60d6dbcfd1a7433c\
         a98ba765d17628fff793",
    ];
    assert_eq!([message, challenge, proof].map(hex), expected);
}

#[test]
fn only_the_first_message_needs_a_challenge_and_it_is_not_lost() {
    let (mut n1, mut n2) = (node(1), node(2));
    for message in [b"one", b"two"] {
        assert_eq!(n1.tell(&mut n2, message).unwrap(), message);
    }
    assert_eq!(n2.sealer.rejections, BTreeMap::from([(Rejection::Unproven, 1)]));
}

#[test]
fn every_altered_or_truncated_datagram_is_dropped() {
    let (mut n1, mut n2) = acquainted();
    let datagram = n1.seal(&n2, b"hello");
    for position in 0..datagram.len() {
        let mut altered = datagram.clone();
        altered[position] ^= 1;
        for bad in [&altered, &datagram[..position]] {
            let opened = n2.open(&n1, bad);
            assert_eq!(opened, dropped(opened.rejection.unwrap()), "at byte {position}");
        }
    }
    assert_eq!(n2.sealer.sessions.len(), 1);
    assert_eq!(n2.open(&n1, &datagram).message.unwrap(), b"hello", "they did not use up its counter");
}

#[test]
fn plain_messages_and_those_of_another_key_or_cluster_are_dropped() {
    let mut n2 = node(2);
    for (cluster, keys) in [("flock", keys(8)), ("herd", keys(7))] {
        let mut stranger = node(1);
        stranger.sealer.cipher = Cipher::new(cluster, keys);
        let datagram = stranger.seal(&n2, b"hello");
        assert_eq!(n2.open(&stranger, &datagram), dropped(Rejection::Forged));
    }
    assert_eq!(n2.open(&node(1), b"hello"), dropped(Rejection::Unsealed));
    assert_eq!((n2.sealer.rejected(Rejection::Forged), n2.sealer.sessions.len()), (2, 0));
}

#[test]
fn datagrams_are_accepted_in_any_order_but_only_once() {
    let (mut n1, mut n2) = acquainted();
    let (first, second) = (n1.seal(&n2, b"one"), n1.seal(&n2, b"two"));
    for datagram in [second, first] {
        assert!(n2.open(&n1, &datagram).message.is_some());
        assert_eq!(n2.open(&n1, &datagram), dropped(Rejection::Replayed));
    }
}

#[test]
fn replayed_challenges_and_proofs_are_dropped() {
    let (mut n1, mut n2) = (node(1), node(2));
    let message = n1.seal(&n2, b"hello");
    let challenge = n2.open(&n1, &message).reply.unwrap();
    let proof = n1.open(&n2, &challenge).reply.unwrap();
    assert!(n2.open(&n1, &proof).message.is_some());
    assert_eq!(n1.open(&n2, &challenge), dropped(Rejection::Replayed));
    for datagram in [message, proof] {
        assert_eq!(n2.open(&n1, &datagram), dropped(Rejection::Replayed));
    }
}

#[test]
fn a_restarted_receiver_accepts_nothing_of_a_recording() {
    let (mut n1, mut n2) = (node(1), node(2));
    let first = n1.seal(&n2, b"one");
    let challenge = n2.open(&n1, &first).reply.unwrap();
    let recording = [first, n1.open(&n2, &challenge).reply.unwrap(), n1.seal(&n2, b"two")];
    let mut restarted = run_of(2, SealMode::Require, SessionId([22; 16]));
    assert!(recording.iter().all(|datagram| restarted.open(&n1, datagram).message.is_none()));
    wait(SECOND, [&mut n1, &mut restarted]);
    assert!(n1.reaches(&mut restarted));
    for datagram in &recording {
        assert_eq!(restarted.open(&n1, datagram), dropped(Rejection::Replayed));
    }
}

#[test]
fn a_datagram_that_was_held_back_beyond_the_age_bound_is_not_delivered() {
    let (mut n1, mut n2) = acquainted();
    let (in_time, late) = (n1.seal(&n2, b"one"), n1.seal(&n2, b"two"));
    wait(MAX_AGE, [&mut n1, &mut n2]);
    assert!(n2.open(&n1, &in_time).message.is_some());
    wait(Duration::from_millis(1), [&mut n1, &mut n2]);
    let opened = n2.open(&n1, &late);
    assert_eq!((opened.message, opened.rejection), (None, Some(Rejection::Old)));
    let proof = n1.open(&n2, &opened.reply.unwrap()).reply.unwrap();
    assert_eq!(n2.open(&n1, &proof), Opened::default(), "the proof does not repeat it either");
}

#[test]
fn holding_back_a_proof_does_not_stretch_the_age_bound() {
    for (delay, reason) in [(9, Rejection::Old), (10, Rejection::Unproven)] {
        let (mut n1, mut n2) = (node(1), node(2));
        let message = n1.seal(&n2, b"hello");
        let challenge = n2.open(&n1, &message).reply.unwrap();
        let (proof, late) = (n1.open(&n2, &challenge).reply.unwrap(), n1.seal(&n2, b"late"));
        n2.now = START.after(SECOND * delay);
        n2.open(&n1, &proof);
        n2.now = START.after(MAX_AGE + SECOND);
        assert_eq!(n2.open(&n1, &late).rejection, Some(reason));
    }
}

#[test]
fn no_message_is_lost_to_clocks_that_are_wrong_or_jump() {
    let (mut n1, mut n2) = (node(1), node(2));
    for now in [START.after(5 * HOUR), START.before(3 * HOUR), WallTime(0), WallTime(u64::MAX), START] {
        n1.now = now;
        assert!(n1.reaches(&mut n2) && n2.reaches(&mut n1), "at {now:?}");
    }
    assert_eq!(n2.sealer.rejected(Rejection::Old), 4);
}

#[test]
fn challenges_are_rate_limited_and_replays_do_not_use_up_the_limit() {
    let (mut n1, mut n2) = (node(1), node(2));
    let recording: Vec<_> = (0..50).map(|_| n1.seal(&n2, b"hello")).collect();
    assert_eq!(recording.iter().filter_map(|datagram| n2.open(&n1, datagram).reply).count(), 1);
    wait(SECOND, [&mut n1, &mut n2]);
    assert_eq!(recording.iter().filter_map(|datagram| n2.open(&n1, datagram).reply).count(), 0);
    assert!(n1.reaches(&mut n2));
}

#[test]
fn a_copy_for_another_node_is_dropped_and_an_address_may_pass_to_another_node() {
    let (mut n1, n2) = acquainted();
    let mut n3 = Node { address: n2.address, ..node(3) };
    for _ in 0..MAX_UNANSWERED {
        let datagram = n1.seal(&n2, b"hello");
        assert_eq!(n3.open(&n1, &datagram), dropped(Rejection::Misdirected));
    }
    assert!(n1.reaches(&mut n3));
}

#[test]
fn many_sessions_fill_a_bounded_table_and_do_not_displace_a_live_one() {
    let (mut n1, mut n2) = acquainted();
    for number in 0..MAX_SESSIONS as u128 + 10 {
        let mut earlier_run = run_of(3, SealMode::Require, SessionId(number.to_be_bytes()));
        let datagram = earlier_run.seal(&n2, b"hello");
        assert_eq!(n2.open(&earlier_run, &datagram).rejection, Some(Rejection::Unproven));
    }
    assert_eq!(n2.sealer.sessions.len(), MAX_SESSIONS);
    let datagram = n1.seal(&n2, b"hello");
    assert!(n2.open(&n1, &datagram).message.is_some());
}

#[test]
fn each_step_of_a_rotation_may_be_taken_by_one_node_first() {
    let (mut n1, mut n2) = acquainted();
    let with_old_key = n1.seal(&n2, b"hello");
    let mut added = keys(7);
    let generation = added.add(SecretKey([8; 32]), START);
    let mut switched = added.clone();
    switched.switch_to(generation).unwrap();
    let mut retired = switched.clone();
    retired.retire_older();
    for keys in [added, switched, retired] {
        n1.sealer.set_keys(keys.clone());
        assert!(n1.reaches(&mut n2) && n2.reaches(&mut n1));
        n2.sealer.set_keys(keys);
    }
    assert_eq!(n2.open(&n1, &with_old_key), dropped(Rejection::UnknownKey));
}

#[test]
fn a_node_that_adopts_the_key_of_the_cluster_stops_using_its_own() {
    let (mut n1, mut n2) = (node(1), node(2));
    n1.sealer.set_keys(keys(9));
    assert!(!n1.reaches(&mut n2));
    n1.sealer.set_keys(keys(7));
    assert!(n1.reaches(&mut n2));
}

#[test]
fn the_largest_messages_fit_with_the_longest_names_in_both_modes() {
    for mode in [SealMode::Require, SealMode::Prefer] {
        let (mut n1, mut n2) = (run_of(1, mode, SessionId([1; 16])), node(2));
        (n1.sealer.name, n2.sealer.name) = ("a".repeat(63).parse().unwrap(), "b".repeat(63).parse().unwrap());
        let largest = n1.sealer.seal(n2.address, &[1; MAX_PAYLOAD_BYTES], START).unwrap();
        let challenge = n2.open(&n1, &largest[0]).reply.unwrap();
        let proof = n1.open(&n2, &challenge).reply.unwrap();
        assert_eq!(proof.len(), MAX_DATAGRAM_BYTES);
        assert!(n2.open(&n1, &proof).message.is_some() && n2.reaches(&mut n1));
        for size in [32_000, 33_000, MAX_PAYLOAD_BYTES, MAX_PAYLOAD_BYTES + 1, MAX_DATAGRAM_BYTES] {
            let message: Vec<u8> = (0..size).map(|index| (index % 251) as u8).collect();
            let mut datagrams = n1.sealer.seal(n2.address, &message, START).unwrap();
            assert!(datagrams.iter().all(|datagram| datagram.len() <= MAX_DATAGRAM_BYTES));
            if size == MAX_DATAGRAM_BYTES {
                datagrams.reverse();
            }
            let arrived: Vec<_> = datagrams.iter().filter_map(|datagram| n2.open(&n1, datagram).message).collect();
            assert!(arrived == [message], "{size} bytes in {mode:?}");
        }
        assert_eq!(n1.sealer.seal(n2.address, &[0; 65_508], START), Err(TooLarge(65_508)));
    }
}

#[test]
fn parts_of_different_messages_are_not_joined() {
    let (mut n1, mut n2) = acquainted();
    let [one, two] = [1, 2].map(|byte| n1.sealer.seal(n2.address, &[byte; MAX_DATAGRAM_BYTES], START).unwrap());
    for part in [&one[1], &two[0]] {
        assert_eq!(n2.open(&n1, part), Opened::default());
    }
    assert!(n2.open(&n1, &two[1]).message.unwrap() == [2; MAX_DATAGRAM_BYTES]);
}

#[test]
fn a_node_that_prefers_seals_talks_with_every_kind_of_node() {
    let prefers = |number| run_of(number, SealMode::Prefer, SessionId([number; 16]));
    let (mut n1, mut without_the_key) = (prefers(1), prefers(3));
    without_the_key.sealer.set_keys(keys(9));
    for other in [&mut node(2), &mut without_the_key] {
        assert!(n1.reaches(other) && other.reaches(&mut n1));
    }
    assert_eq!(n1.open(&node(4), b"plain").message.unwrap(), b"plain");
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_dropped(has_header: bool, bytes: Vec<u8>) {
        let (mut n1, mut n2) = (node(1), node(2));
        let header = if has_header { n1.seal(&n2, b"hello")[..format::HEADER_BYTES].to_vec() } else { Vec::new() };
        let opened = n2.open(&n1, &[header, bytes].concat());
        prop_assert_eq!(&opened, &dropped(opened.rejection.unwrap()));
    }

    /// Authentic does not mean well formed: a node that has the key may run another build, or have a bug.
    #[test]
    fn an_authentic_datagram_with_any_body_is_survived(body in prop::collection::vec(0..5u8, 0..60), counter: u64) {
        let (mut n1, mut n2) = acquainted();
        let datagram = n1.sealer.cipher.encrypt(SessionId([3; 16]), counter, body);
        prop_assert_eq!(n2.open(&n1, &datagram).message, None);
    }
}
