//! Sealed gossip: only nodes with the cluster's key can read it or take part in it.
//!
//! **Keys and nonces.** Each run of a process draws a random *session* id. It encrypts with ChaCha20-Poly1305, under a
//! key that HKDF derives from the cluster's key, the cluster's name and the session. The nonce is a counter of the
//! session, so it never repeats under one key. A datagram names the generation of the cluster's key: a node seals with
//! the key in use, and opens with any key of its keyring.
//!
//! **Freshness.** A receiver accepts nothing from a session until the session has answered a *challenge* with a
//! *proof*. The proof gives the receiver two things:
//!
//! - A floor for the counter. Datagrams that were sealed before the proof are refused, so a receiver that has
//!   restarted, or has forgotten the session, does not accept replayed datagrams. Above the floor, a sliding window
//!   accepts each counter once.
//! - The offset between the two clocks. A datagram that is older than [`MAX_AGE`] by this offset is refused, and causes
//!   a new challenge. So clocks may be wrong by any amount, and may jump.
//!
//! A proof repeats the message that caused the challenge. First contact therefore costs a round trip, not a round of
//! gossip.
//!
//! **Names.** Each datagram contains its sender's name, and the name of its addressee if the sender has recently heard
//! from that address. Any other node refuses the datagram.
//!
//! **Size.** Chitchat fills datagrams up to the limit of UDP. A message that does not fit with the seal goes in two
//! parts.
//!
//! **Migration.** In [`SealMode::Prefer`] a datagram holds the plain message, followed by the sealed one. Chitchat
//! ignores trailing bytes, so a node without a seal reads the plain message without a warning, and a node that requires
//! seals reads the sealed message.
//!
//! A refused datagram raises a counter ([`Rejection`]) and is never logged.
//!
//! Where to read next: `sealer.rs` makes all decisions, without I/O, clocks or random numbers. `format.rs` has the
//! bytes, `sessions.rs` the rules of freshness. `socket.rs` runs a sealer on a [`Wire`], and `udp.rs` implements that
//! trait over UDP.

mod addressees;
mod cipher;
mod format;
mod parts;
mod rejection;
mod sealer;
mod sessions;
mod socket;
mod tap;
mod udp;
mod window;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chitchat::transport::{Socket, Transport};
pub use format::{MAX_DATAGRAM_BYTES, SessionId};
pub use rejection::Rejection;
pub use sealer::{Opened, Sealer, TooLarge};
pub use sessions::MAX_AGE;
pub use socket::Wire;
use starling_core::keyring::Keyring;
use starling_core::name::NodeName;
use starling_core::wall::WallTime;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealMode {
    /// Gossips with nodes that seal and with nodes that do not. This mode sends and accepts plain messages, so it
    /// protects nothing.
    Prefer,
    /// Sends and accepts sealed messages only.
    Require,
}

/// The seal of this node: a [`Sealer`] with a random session and a clock, which the node and its socket share.
pub struct Seal {
    sealer: Mutex<Sealer>,
    clock: Arc<dyn Fn() -> WallTime + Send + Sync>,
}

impl Seal {
    pub fn new(
        name: NodeName,
        cluster_name: &str,
        mode: SealMode,
        keys: Keyring,
        clock: Arc<dyn Fn() -> WallTime + Send + Sync>,
    ) -> Arc<Seal> {
        let sealer = Sealer::new(name, cluster_name, mode, keys, SessionId(rand::random()));
        Arc::new(Seal { sealer: Mutex::new(sealer), clock })
    }

    /// Replaces the keys, from the next datagram on.
    pub fn set_keys(&self, keys: Keyring) {
        self.sealer().set_keys(keys);
    }

    /// How many datagrams were refused, by [`Rejection::as_str`]. Every reason has an entry.
    pub fn rejections(&self) -> BTreeMap<&'static str, u64> {
        let sealer = self.sealer();
        Rejection::ALL.into_iter().map(|reason| (reason.as_str(), sealer.rejected(reason))).collect()
    }

    /// Sealed gossip over UDP, for [`Gossip::start_with_transport`](crate::Gossip::start_with_transport).
    pub fn transport(self: &Arc<Self>) -> impl Transport + use<> {
        udp::SealedUdp(Arc::clone(self))
    }

    /// Sealed gossip over another network.
    pub fn socket(self: &Arc<Self>, wire: impl Wire) -> Box<dyn Socket> {
        Box::new(socket::SealedSocket::new(Arc::clone(self), wire))
    }

    fn sealer(&self) -> MutexGuard<'_, Sealer> {
        self.sealer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> WallTime {
        (self.clock)()
    }
}
