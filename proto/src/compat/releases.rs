//! Tells the releases apart by their feature bits, and refuses the nodes of 227e1fb.

use crate::hello::{Features, Hello, HelloRefused, PROTOCOLS, ProtocolRange, ServerHello};

/// The bits of 5c3b54d. This build still sends them, because both releases check them.
pub(crate) const PREVIOUS_FEATURES: Features = Features((1 << 22) - 1);

/// Why this build does not talk to a node of 227e1fb, and what the operator has to do.
pub const UPGRADE_PATH: &str = "it runs release 227e1fb, which is too old for this build: upgrade all nodes to 5c3b54d first, then to c5a66c9, and then to this build";

/// 227e1fb has the feature bits up to `CHAOS`. 5c3b54d has every bit in this list.
#[doc(hidden)]
impl Features {
    pub const REAPING: Features = Features(1);
    pub const EXPIRY: Features = Features(1 << 1);
    pub const SETTINGS: Features = Features(1 << 2);
    pub const FORCE: Features = Features(1 << 3);
    pub const LARGE: Features = Features(1 << 4);
    pub const OVERLOAD: Features = Features(1 << 5);
    pub const CONDITIONS: Features = Features(1 << 6);
    pub const DRAIN: Features = Features(1 << 7);
    pub const VITALS: Features = Features(1 << 8);
    pub const CHAOS: Features = Features(1 << 9);
    pub const PUT_LASTING: Features = Features(1 << 10);
    pub const RESTORATION: Features = Features(1 << 11);
    pub const RENAMING: Features = Features(1 << 12);
    pub const SILENCE: Features = Features(1 << 13);
    pub const PEER_HEALTH: Features = Features(1 << 14);
    pub const REFUSED_WRITES: Features = Features(1 << 15);
    pub const PROCESS_USAGE: Features = Features(1 << 16);
    pub const DISPLACED_NODES: Features = Features(1 << 17);
    pub const DIGEST_READS: Features = Features(1 << 18);
    pub const METADATA: Features = Features(1 << 19);
    pub const TELEMETRY: Features = Features(1 << 20);
    pub const SECURITY: Features = Features(1 << 21);
}

/// The answer to a dialer that is a node of 227e1fb. The clients of that release are still served.
///
/// The refused node prints the protocol range of this refusal, so the range must exclude the protocol that the node
/// speaks.
pub fn refusal_of_dialer(hello: &Hello) -> Option<HelloRefused> {
    let newer = ProtocolRange { oldest: super::PROTOCOL + 1, ..PROTOCOLS };
    let is_too_old = hello.from.is_some() && is_first_release(hello.protocols.newest, hello.features);
    is_too_old.then_some(HelloRefused::Protocol(newer))
}

/// Whether the answer to this hello can say that the dialer's run is not recorded. Protocol 1 cannot.
pub fn understands_unrecorded_run(hello: &Hello) -> bool {
    hello.protocols.newest > super::PROTOCOL
}

/// The error for a dialer that a node of 227e1fb has answered. It is displayed as [`UPGRADE_PATH`].
pub(crate) fn refusal_of_acceptor(answer: &ServerHello) -> Option<HelloRefused> {
    is_first_release(answer.protocol, answer.features).then_some(HelloRefused::Protocol(FIRST_RELEASE))
}

/// Stands for a node of 227e1fb in [`HelloRefused::Protocol`].
pub(crate) const FIRST_RELEASE: ProtocolRange = ProtocolRange { oldest: super::PROTOCOL, newest: super::PROTOCOL };

fn is_first_release(protocol: u16, features: Features) -> bool {
    protocol == super::PROTOCOL && !features.include(PREVIOUS_FEATURES)
}

/// Names of 227e1fb.
pub(crate) mod names {
    pub use crate::hello::{HelloRefused as NotWelcome, NodeIdentity as Introduction, ServerHello as Welcome};
}
