//! Tells the releases apart. A node refuses peers before c6244a5b, and a client refuses nodes of 227e1fb.

use crate::hello::{Features, Hello, HelloRefused, ProtocolRange, ServerHello};

/// The bits of 5c3b54d. This build still sends them, because the nodes and clients of the releases check them.
pub(crate) const PROTOCOL_1_FEATURES: Features = Features((1 << 22) - 1);

/// The bits of c6244a5b, the oldest release that may be a member or run a linked region.
pub(crate) const PEER_FEATURES: Features = Features((1 << 32) - 1);

/// What the operator has to do about a node that is [`TOO_OLD`].
pub const UPGRADE_PATH: &str = "do a rolling upgrade to each release in turn (5c3b54d, c5a66c9, then 0.1.4), or stop all \
                                nodes and upgrade them together; this build opens the data directories of all releases";

/// The refusal of a node whose release is too old. It is displayed with the [`UPGRADE_PATH`]. A node of protocol 1 sends
/// this very answer to the hello of a current node.
pub const TOO_OLD: HelloRefused = HelloRefused::Protocol(OLD_PROTOCOLS);

pub(crate) const OLD_PROTOCOLS: ProtocolRange = ProtocolRange { oldest: super::PROTOCOL, newest: super::PROTOCOL };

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

/// Whether a node with these features is refused as a member and as a node of a linked region.
pub fn is_too_old(features: Features) -> bool {
    !features.include(PEER_FEATURES)
}

/// Returns [`TOO_OLD`] if a node has dialled a node that [`is_too_old`], or a client has dialled a node of 227e1fb.
pub(crate) fn refusal_of_acceptor(hello: &Hello, answer: &ServerHello) -> Option<HelloRefused> {
    let is_refused = match hello.from {
        Some(_) => is_too_old(answer.features),
        None => answer.protocol == super::PROTOCOL && !answer.features.include(PROTOCOL_1_FEATURES),
    };
    is_refused.then_some(TOO_OLD)
}

/// Names of 227e1fb.
pub(crate) mod names {
    pub use crate::hello::{HelloRefused as NotWelcome, NodeIdentity as Introduction, ServerHello as Welcome};
}
