//! Gossip: which nodes exist, which are alive, and what each says about itself.
//!
//! Each node publishes an [`Announcement`]. [`chitchat`] spreads the announcements over UDP and detects failures. This
//! crate turns that into an immutable [`View`] of the cluster, which contains this node too and is replaced when
//! something changes.
//!
//! A view is a hint, not a proof. It may be seconds old, and two nodes may have different views. Use it to decide which
//! node to ask first. Before deleting a copy or ending a phase of a layout change, ask the nodes by RPC.
//!
//! Plain gossip is not authenticated. With a [`seal`], only nodes that have the cluster's key can read or write it.
//!
//! Where to read next: [`announcement`] for what a node publishes, `encoding.rs` for its format, `view_builder.rs` for
//! how a [`view`] is made, [`settings`] for how soon a silent node counts as dead, and `gossip.rs` for the task that
//! runs it all. `seed_contacts.rs` decides which seeds the task contacts. A network other than UDP implements
//! [`transport`].
//!
//! Not in this crate:
//!
//! - Layouts. They are sent by RPC, because a gossip value is limited to [`MAX_VALUE_BYTES`].
//! - Deciding which of two runs really is the node. The handshake between nodes does that.
//! - Making, storing and distributing the keys of the seal. The node does that, over TLS.
//! - A shutdown message. A node that stops is detected by its silence, like one that was killed.
//!
//! Chitchat sends the list of all nodes in one datagram, so a cluster can have hundreds of nodes, not thousands.

pub mod announcement;
mod encoding;
mod error;
mod gossip;
pub mod seal;
mod seed_contacts;
pub mod settings;
mod socket;
pub mod transport;
pub mod view;
mod view_builder;

pub use announcement::{Address, Announcement, HintTargets, ShortText, Standing};
pub use encoding::{MAX_VALUE_BYTES, Unreadable};
pub use error::GossipError;
pub use gossip::Gossip;
pub use settings::{InvalidSettings, Settings, Timing};
pub use view::{Conflict, GossipRun, Peer, View};
