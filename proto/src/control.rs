//! The control service: administration of a node, and of the cluster through that node.
//!
//! [`call`] declares each call once, with its number, arguments, reply, permission and audit record. A caller sends a [`Call`]
//! over a [`ControlChannel`]. On the wire, all calls share one [`ControlRequest`] and one [`ControlResponse`], which carry the
//! encoded arguments and the encoded reply.

pub mod call;
mod channel;
mod dispatch;
mod faults;
mod maintenance;
mod message;
mod metrics;
mod recovery;
mod ring;
mod sizes;
mod status;

use serde::{Deserialize, Serialize};
use starling_core::ids::ClusterId;

pub use self::channel::ControlChannel;
pub use self::dispatch::{Accepted, Requirement};
pub use self::faults::*;
pub use self::maintenance::*;
pub use self::message::{Call, ControlRequest, ControlResponse};
pub use self::metrics::*;
pub use self::recovery::*;
pub use self::ring::*;
pub use self::sizes::*;
pub use self::status::*;
#[doc(hidden)]
pub use crate::compat::control::former_names::*;

/// Why a node has not carried out a call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ControlError {
    #[error("{0}")]
    Invalid(String),
    #[error("this node belongs to cluster {0} already")]
    AlreadyMember(ClusterId),
    #[error("not every member has adopted the layout yet: {0}; run the same command again")]
    Incomplete(String),
    #[error("{0}")]
    Internal(String),
    /// Too few members answered. The change may still be chosen.
    #[error("not chosen yet: {0}; once enough of them are back, run the same command again")]
    Waiting(String),
}
