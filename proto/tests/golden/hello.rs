//! The handshake can never change, not even under a new protocol version.

use starling_core::ids::{ClusterId, DirectoryId, NodeId, Run};
use starling_proto::hello::{Class, Features, Hello, HelloRefused, NodeIdentity, ProtocolRange, ServerHello};

use crate::table::{Table, every};

pub fn add_rows(table: &mut Table) {
    let protocols = ProtocolRange { oldest: 1, newest: 2 };
    let run = Run { directory: DirectoryId(2), counter: 3, nonce: 4 };
    let node = NodeIdentity { node: NodeId(1), name: "n1".parse().unwrap(), run };
    table.heading("hello");
    let (cluster, features) = (Some(ClusterId(9)), Features(5));
    let hello =
        Hello { class: Class::Bulk, protocols, cluster, from: Some(node.clone()), features, build: "b".to_owned() };
    table.row("Hello", &hello);
    let accepted = ServerHello { protocol: 1, cluster, node, features, build: "b".to_owned() };
    table.row("Reply, welcome", &Ok::<ServerHello, HelloRefused>(accepted));
    table.row("Reply, not welcome", &Err::<ServerHello, HelloRefused>(HelloRefused::Busy));
    table.heading("Class");
    every!(table, Class {
        Data => Class::Data,
        Peer => Class::Peer,
        Bulk => Class::Bulk,
        Control => Class::Control,
    });
    table.heading("NotWelcome");
    every!(table, HelloRefused {
        Protocol => HelloRefused::Protocol(protocols),
        OtherCluster => HelloRefused::OtherCluster(Some(ClusterId(9))),
        NotAMember => HelloRefused::NotAMember,
        OldCopy => HelloRefused::OldCopy { remembered: run },
        Retired => HelloRefused::Retired,
        Busy => HelloRefused::Busy,
        Stopping => HelloRefused::Stopping,
        NeedsTls => HelloRefused::NeedsTls,
        WrongName => HelloRefused::WrongName { certified: "n2".parse().unwrap() },
    });
}
