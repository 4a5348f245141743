//! Why a datagram was refused.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection {
    /// The datagram has no seal, and this node requires one.
    Unsealed,
    /// The datagram is truncated, or its content cannot be decoded.
    Malformed,
    /// The datagram names a generation of the key that this node does not have, or has retired.
    UnknownKey,
    /// The datagram was altered, or sealed with another key or for another cluster.
    Forged,
    /// The datagram is authentic, but was sent to another node.
    Misdirected,
    /// The datagram is authentic, but its session has not answered a challenge yet. This is normal at first contact.
    Unproven,
    /// The datagram is authentic, but was already received, or was sealed before its session's proof.
    Replayed,
    /// The datagram is authentic, but older than `MAX_AGE`. A clock jump has the same effect.
    Old,
}

impl Rejection {
    pub const ALL: [Rejection; 8] = [
        Rejection::Unsealed,
        Rejection::Malformed,
        Rejection::UnknownKey,
        Rejection::Forged,
        Rejection::Misdirected,
        Rejection::Unproven,
        Rejection::Replayed,
        Rejection::Old,
    ];

    /// The label in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Rejection::Unsealed => "unsealed",
            Rejection::Malformed => "malformed",
            Rejection::UnknownKey => "unknown_key",
            Rejection::Forged => "forged",
            Rejection::Misdirected => "misdirected",
            Rejection::Unproven => "unproven",
            Rejection::Replayed => "replayed",
            Rejection::Old => "old",
        }
    }
}
