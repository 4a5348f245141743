//! The handshake at the start of every connection. Its format never changes.
//!
//! Each side sends one frame: the 8 bytes `STARLING`, a version byte (1), the length of the body as a 16-bit big-endian
//! number, and the body, encoded by [`starling_core::codec`]. The dialer sends a [`Hello`], and the acceptor answers
//! with a [`Reply`]. Both agree on a protocol number, which fixes the format of everything after the handshake.

use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use starling_core::codec;
use starling_core::ids::{ClusterId, NodeId, Run};
use starling_core::name::{BucketType, NodeName};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

#[doc(hidden)]
pub use crate::compat::releases::names::*;
use crate::login::Denied;
use crate::{build_id, compat};

const VERSION: u8 = 1;
const HELLO: Format = Format { magic: b"STARLING", max_bytes: MAX_HELLO_BYTES, what: "a hello" };

/// Longest body of a hello. An acceptor reads no more than this before it knows the dialer.
pub const MAX_HELLO_BYTES: usize = 4096;

/// The protocol versions of this build. Version 1 is in [`compat`].
pub const PROTOCOLS: ProtocolRange = ProtocolRange { oldest: compat::PROTOCOL, newest: 2 };
/// The protocol versions between two nodes, on connections of every class.
pub const PEER_PROTOCOLS: ProtocolRange = ProtocolRange { oldest: 2, ..PROTOCOLS };

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtocolRange {
    pub oldest: u16,
    pub newest: u16,
}

impl ProtocolRange {
    /// The newest protocol version that both sides support.
    pub fn common(self, other: ProtocolRange) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

/// The service that a connection carries after the hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Class {
    /// Reads and writes of clients.
    Data,
    /// Reads and writes between replicas.
    Peer,
    /// Handoff, copying and listings between nodes: the peer service on a second connection.
    Bulk,
    /// Administration.
    Control,
}

/// What a build can do, one bit each. Unknown bits are ignored.
///
/// A new method or option needs no bit, because a node that does not know it refuses the request. Add a bit only for something that
/// no node may use until every member understands it, such as a new kind of value. Bits 0 to 21 are in [`compat`].
///
/// Every peer has the bits up to 31, or it is [refused](compat::releases::is_too_old). A node still announces them, because the
/// nodes and clients of the releases check them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Features(pub u64);

impl Features {
    /// The [bulk calls](crate::bulk).
    pub const BULK: Features = Features(1 << 22);
    /// The node keeps a change log for the [feed](crate::feed).
    pub const FEED: Features = Features(1 << 23);
    /// The node has the bucket types `counters`, `sets` and `maps`.
    pub const DATA_TYPES: Features = Features::of_type(BucketType::Counters);
    /// The node has the bucket types `strict` and `locks`.
    pub const STRICT: Features = Features::of_type(BucketType::Strict);
    /// The node can read links to [other regions](crate::region) in the layout log.
    pub const REGIONS: Features = Features(1 << 26);
    /// The node takes [uploads](crate::region::UploadId) and the marks of copies over a link, and can wait for a link.
    pub const UPLOADS_AND_DRAINS: Features = Features(1 << 30);
    /// The node exchanges [watermarks](crate::rollback), and reads cursors that have watermarks.
    pub const WATERMARKS: Features = Features(1 << 27);
    /// The node reads the [extensions](starling_core::object::TtlExtension) of TTLs.
    pub const EXTENDED_TTL: Features = Features(1 << 28);
    /// The node reads the [receipts of retries](starling_core::request).
    pub const RETRY_RECEIPTS: Features = Features(1 << 29);
    /// The node or the client has the bucket types `ordered`, `ordered-strict` and `tables`, indexes and transactions.
    pub const ORDERED: Features = Features::of_type(BucketType::Ordered);
    /// The node keeps [copies of the tables' entries](starling_core::table_fence), and refuses the items of deleted tables.
    pub const TABLE_FENCE: Features = Features(1 << 32);
    /// The node [remembers the requests](starling_core::strict::RequestMemory) of busy items. To make room, it drops an
    /// item's receipts only from a state that it knows to be chosen.
    pub const REQUEST_MEMORY: Features = Features(1 << 33);
    /// The node reads its change log for many cursors at once, and scans strict keys with their votes.
    pub const BULK_BACKUPS: Features = Features(1 << 34);
    /// The node takes part in [cuts](starling_core::cut).
    pub const CUTS: Features = Features(1 << 35);
    /// The node's quorums count only primaries by default. It gives verdicts on conditional writes, and judges retries.
    pub const PRIMARY_QUORUMS: Features = Features(1 << 36);
    /// The node holds no hint from the time before all members had [`Features::PRIMARY_QUORUMS`]. This bit describes a
    /// state, so only gossip announces it.
    pub const NO_OLD_HINTS: Features = Features(1 << 37);
    /// The node keeps the names of each user's transactions apart.
    pub const NAMES_PER_USER: Features = Features(1 << 38);
    /// All features of this build.
    pub const ALL: Features = Features(Features::OTHER_THAN_TYPES.0 | BucketType::FEATURES);
    const OTHER_THAN_TYPES: Features = Features(
        compat::releases::PROTOCOL_1_FEATURES.0
            | Features::BULK.0
            | Features::FEED.0
            | Features::UPLOADS_AND_DRAINS.0
            | Features::REGIONS.0
            | Features::EXTENDED_TTL.0
            | Features::RETRY_RECEIPTS.0
            | Features::TABLE_FENCE.0
            | Features::REQUEST_MEMORY.0
            | Features::BULK_BACKUPS.0
            | Features::CUTS.0
            | Features::PRIMARY_QUORUMS.0
            | Features::NAMES_PER_USER.0
            | Features::WATERMARKS.0,
    );

    /// What a node needs for buckets of this type. The table of types assigns these bits.
    pub const fn of_type(bucket_type: BucketType) -> Features {
        Features(bucket_type.properties().feature)
    }

    pub fn include(self, others: Features) -> bool {
        self.0 & others.0 == others.0
    }
}

/// Who the sending node is. Clients have no identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    pub node: NodeId,
    pub name: NodeName,
    pub run: Run,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub class: Class,
    pub protocols: ProtocolRange,
    /// The cluster that the dialer belongs to, if it knows one.
    pub cluster: Option<ClusterId>,
    pub from: Option<NodeIdentity>,
    pub features: Features,
    /// Version and git hash, for logs.
    pub build: String,
}

impl Hello {
    /// The hello of a client or an administration tool.
    pub fn of_client(class: Class, cluster: Option<ClusterId>) -> Hello {
        let build = build_id().to_owned();
        Hello { class, protocols: PROTOCOLS, cluster, from: None, features: Features::ALL, build }
    }

    /// The hello of a node to another node. A node of protocol 1 refuses this hello, and logs the refusal.
    pub fn of_node(class: Class, cluster: Option<ClusterId>, from: NodeIdentity) -> Hello {
        Hello { protocols: PEER_PROTOCOLS, from: Some(from), ..Hello::of_client(class, cluster) }
    }
}

/// The acceptor's answer to a [`Hello`] that it accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerHello {
    pub protocol: u16,
    pub cluster: Option<ClusterId>,
    pub node: NodeIdentity,
    pub features: Features,
    pub build: String,
}

/// In the features of a [`ServerHello`] since protocol 2: see [`ServerHello::has_recorded_run`].
const UNRECORDED_RUN: u64 = 1 << 63;

impl ServerHello {
    /// Whether the acceptor has durably stored the dialer's run (R3). An acceptor with a full disk may not have stored
    /// it.
    pub fn has_recorded_run(&self) -> bool {
        self.features.0 & UNRECORDED_RUN == 0
    }

    /// Tells the dialer that its run is not stored.
    #[must_use]
    pub fn with_unrecorded_run(self) -> ServerHello {
        ServerHello { features: Features(self.features.0 | UNRECORDED_RUN), ..self }
    }
}

/// Why the acceptor refuses a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloRefused {
    /// The two sides have no protocol version in common.
    Protocol(ProtocolRange),
    /// The acceptor belongs to another cluster, or to none yet.
    OtherCluster(Option<ClusterId>),
    /// The layout does not contain the dialer's node with this directory.
    NotAMember,
    /// The dialer runs on an old copy of its directory (R3): the acceptor has already seen this later run of the
    /// directory, or the directory is known to have been copied.
    OldCopy { remembered: Run },
    /// The acceptor's own directory is retired, so it serves nothing.
    Retired,
    /// The acceptor has reached its limit of connections, or cannot record the dialer's run at the moment.
    Busy,
    /// The acceptor is shutting down.
    Stopping,
    /// The hello came in plain text, and the acceptor requires TLS.
    NeedsTls,
    /// The node name in the dialer's hello differs from the name in its certificate.
    WrongName { certified: NodeName },
}

impl std::fmt::Display for HelloRefused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            HelloRefused::Protocol(compat::releases::OLD_PROTOCOLS) => {
                write!(f, "its release is too old for this build: {}", compat::releases::UPGRADE_PATH)
            }
            HelloRefused::Protocol(range) => {
                write!(f, "this build does not support its protocol versions {} to {}", range.oldest, range.newest)
            }
            HelloRefused::OtherCluster(Some(cluster)) => write!(f, "it belongs to another cluster, {cluster}"),
            HelloRefused::OtherCluster(None) => f.write_str("it does not belong to a cluster yet"),
            HelloRefused::NotAMember => f.write_str("this node's directory is not part of the cluster's layout"),
            HelloRefused::OldCopy { remembered } => write!(
                f,
                "it has already seen start {} of directory {}: this directory is an old copy, or was copied",
                remembered.counter, remembered.directory
            ),
            HelloRefused::Retired => f.write_str("it is retired, because its directory is an old copy"),
            HelloRefused::Busy => f.write_str("it has as many connections as it takes"),
            HelloRefused::Stopping => f.write_str("it is shutting down"),
            HelloRefused::NeedsTls => f.write_str(
                "it accepts only TLS: name the cluster's certificates, with `--certs-dir` for `starling` and \
                 `certs_dir` for a node",
            ),
            HelloRefused::WrongName { certified } => write!(
                f,
                "this node's certificate belongs to `{certified}`: make one for its own name with `starling certs node`"
            ),
        }
    }
}

/// The acceptor's answer.
pub type Reply = Result<ServerHello, HelloRefused>;

/// Why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum HelloError {
    #[error("cannot be reached: {0}")]
    Unreachable(#[source] io::Error),
    #[error("the connection broke during the handshake: {0}")]
    Io(#[from] io::Error),
    #[error("the other side does not speak Starling's native protocol: is this the port for HTTP?")]
    NotStarling,
    #[error("the other side uses version {0} of the handshake, which this build does not know")]
    UnknownVersion(u8),
    #[error("the other side sent a malformed handshake")]
    Malformed(#[from] codec::DecodeError),
    #[error("the connection was refused: {0}")]
    NotWelcome(HelloRefused),
    #[error("the handshake was not answered in time")]
    TimedOut,
    /// The login was refused.
    #[error(transparent)]
    Denied(Denied),
    /// The TLS handshake was refused or has failed, in plain words.
    #[error("{0}")]
    Tls(String),
}

impl HelloError {
    /// Whether the dialer needs other credentials or certificates, so that a retry does not help.
    pub fn is_denied(&self) -> bool {
        match self {
            HelloError::Denied(denied) => !denied.kind.is_temporary(),
            HelloError::NotWelcome(refused) => *refused == HelloRefused::NeedsTls,
            HelloError::Tls(_) => true,
            HelloError::Unreachable(_)
            | HelloError::Io(_)
            | HelloError::NotStarling
            | HelloError::UnknownVersion(_)
            | HelloError::Malformed(_)
            | HelloError::TimedOut => false,
        }
    }
}

/// Performs the dialer's side of the handshake. Fails if the acceptor runs a release that is too old.
///
/// # Errors
/// [`HelloError`]. The stream cannot be used afterwards.
pub async fn dial<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S, hello: &Hello) -> Result<ServerHello, HelloError> {
    HELLO.send(stream, hello).await?;
    let answer = HELLO.receive::<Reply, S>(stream).await?.map_err(HelloError::NotWelcome)?;
    compat::releases::refusal_of_acceptor(hello, &answer)
        .map_or(Ok(answer), |refused| Err(HelloError::NotWelcome(refused)))
}

/// Reads the dialer's hello. The acceptor replies with [`answer`].
///
/// # Errors
/// [`HelloError`]. The stream cannot be used afterwards.
pub async fn accept<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Hello, HelloError> {
    HELLO.receive(stream).await
}

/// Sends the acceptor's reply.
///
/// # Errors
/// [`HelloError`]. The stream cannot be used afterwards.
pub async fn answer<S: AsyncWrite + Unpin>(stream: &mut S, reply: &Reply) -> Result<(), HelloError> {
    HELLO.send(stream, reply).await
}

/// The frames of a handshake. A [login](crate::login) uses the same frames as a hello, with different magic bytes.
pub(crate) struct Format {
    pub(crate) magic: &'static [u8; 8],
    /// Longest body that is received.
    pub(crate) max_bytes: usize,
    /// Names the body in errors.
    pub(crate) what: &'static str,
}

impl Format {
    pub(crate) async fn send<T, S>(&self, stream: &mut S, message: &T) -> Result<(), HelloError>
    where
        T: Serialize,
        S: AsyncWrite + Unpin,
    {
        stream.write_all(&self.frame(message)?).await?;
        stream.flush().await?;
        Ok(())
    }

    fn frame<T: Serialize>(&self, message: &T) -> io::Result<Vec<u8>> {
        let body = codec::encode(message);
        let length = u16::try_from(body.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        Ok([self.magic.as_slice(), &[VERSION], &length.to_be_bytes(), &body].concat())
    }

    pub(crate) async fn receive<T, S>(&self, stream: &mut S) -> Result<T, HelloError>
    where
        T: DeserializeOwned,
        S: AsyncRead + Unpin,
    {
        let mut magic = [0; 8];
        stream.read_exact(&mut magic).await?;
        if magic != *self.magic {
            return Err(HelloError::NotStarling);
        }
        let version = stream.read_u8().await?;
        if version != VERSION {
            return Err(HelloError::UnknownVersion(version));
        }
        let length = usize::from(stream.read_u16().await?);
        let mut body = vec![0; length.min(self.max_bytes + 1)];
        stream.read_exact(&mut body).await?;
        Ok(codec::decode(&body, self.max_bytes, self.what)?)
    }
}

#[cfg(test)]
mod tests {
    use starling_core::ids::DirectoryId;

    use super::*;

    #[test]
    fn no_bucket_type_takes_the_bit_of_another_feature() {
        assert_eq!(Features::OTHER_THAN_TYPES.0 & BucketType::FEATURES, 0);
    }

    /// A new bit needs code that waits until all members have it. List the bit here once that code exists.
    #[test]
    fn every_accepted_peer_has_all_features_that_nodes_use_without_a_check() {
        let checked = Features::TABLE_FENCE.0
            | Features::REQUEST_MEMORY.0
            | Features::BULK_BACKUPS.0
            | Features::CUTS.0
            | Features::PRIMARY_QUORUMS.0
            | Features::NAMES_PER_USER.0;
        assert_eq!(Features(Features::ALL.0 & !checked), compat::releases::PEER_FEATURES);
    }

    fn identity() -> NodeIdentity {
        let run = Run { directory: DirectoryId(2), counter: 3, nonce: 4 };
        NodeIdentity { node: NodeId(1), name: "n1".parse().unwrap(), run }
    }

    fn hello() -> Hello {
        Hello {
            class: Class::Bulk,
            protocols: ProtocolRange { oldest: 1, newest: 2 },
            cluster: Some(ClusterId(9)),
            from: Some(identity()),
            features: Features(5),
            build: "b".to_owned(),
        }
    }

    /// If this fails, the code is wrong, not the test: this format can never change.
    #[test]
    fn the_bytes_of_a_hello_are_frozen() {
        assert_eq!(hex(&frame(&hello())), "535441524c494e4701001002010201090101026e31020304050162");
        let accepted =
            ServerHello { protocol: 1, cluster: None, node: identity(), features: Features(0), build: "b".to_owned() };
        assert_eq!(hex(&frame(&Reply::Ok(accepted))), "535441524c494e4701000d00010001026e31020304000162");
        assert_eq!(hex(&frame(&Reply::Err(HelloRefused::Stopping))), "535441524c494e470100020106");
    }

    #[tokio::test]
    async fn the_dialer_learns_why_it_was_refused() {
        let (mut dialer, mut acceptor) = tokio::io::duplex(1024);
        let accepting = tokio::spawn(async move {
            let received = accept(&mut acceptor).await.unwrap();
            answer(&mut acceptor, &Err(HelloRefused::OtherCluster(None))).await.unwrap();
            received
        });
        let refused = dial(&mut dialer, &hello()).await.unwrap_err();
        assert!(matches!(refused, HelloError::NotWelcome(HelloRefused::OtherCluster(None))));
        assert_eq!(accepting.await.unwrap(), hello());
    }

    #[tokio::test]
    async fn a_client_accepts_a_node_of_5c3b54d_and_refuses_a_node_of_227e1fb_with_the_upgrade_path() {
        let dial_node_with = async |features| {
            let welcome = ServerHello { protocol: 1, cluster: None, node: identity(), features, build: String::new() };
            let (mut dialer, mut acceptor) = tokio::io::duplex(1024);
            answer(&mut acceptor, &Ok(welcome)).await.unwrap();
            dial(&mut dialer, &Hello::of_client(Class::Data, None)).await
        };
        dial_node_with(compat::releases::PROTOCOL_1_FEATURES).await.unwrap();
        let refused = dial_node_with(Features((1 << 10) - 1)).await.unwrap_err();
        assert!(refused.to_string().ends_with(compat::releases::UPGRADE_PATH), "{refused}");
    }

    #[tokio::test]
    async fn other_protocols_are_detected() {
        let mut http: &[u8] = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
        assert!(matches!(accept(&mut http).await, Err(HelloError::NotStarling)));
        let mut newer: &[u8] = b"STARLING\x02\x00\x00";
        assert!(matches!(accept(&mut newer).await, Err(HelloError::UnknownVersion(2))));
    }

    #[test]
    fn both_sides_choose_the_newest_common_protocol() {
        let range = |oldest, newest| ProtocolRange { oldest, newest };
        assert_eq!(range(1, 3).common(range(2, 5)), Some(3));
        assert_eq!(range(1, 1).common(range(2, 5)), None);
    }

    fn frame<T: Serialize>(message: &T) -> Vec<u8> {
        HELLO.frame(message).unwrap()
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
