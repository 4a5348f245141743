//! Why a datagram was refused.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection {
    /// It has no seal, and this node requires one.
    Unsealed,
    /// It is truncated, or its content cannot be decoded.
    Malformed,
    /// It names a generation of the key that this node does not have, or has retired.
    UnknownKey,
    /// It was altered, or sealed with another key or for another cluster.
    Forged,
    /// It is authentic, but was sent to another node.
    Misdirected,
    /// It is authentic, but its session has not answered a challenge yet. This is normal at first contact.
    Unproven,
    /// It is authentic, but was already received, or was sealed before its session's proof.
    Replayed,
    /// It is authentic, but beyond the age bound. A jump of a clock causes this too.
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
