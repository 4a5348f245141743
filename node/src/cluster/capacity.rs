//! Which objects the other end of a connection can receive.

use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_proto::connection::{MAX_LARGE_BYTES, MAX_MESSAGE_BYTES, payload_of};
use starling_proto::hello::{Class, Features};

/// An object that the other end cannot receive is refused as too large, which all releases understand. So it stays where it is, with its metadata, until
/// the other node is upgraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    /// Bytes of keys and values in one message.
    pub payload: usize,
    takes_metadata: bool,
}

impl Capacity {
    pub fn of(class: Class, features: Features) -> Capacity {
        let max_message = match class {
            Class::Bulk | Class::Data => MAX_LARGE_BYTES,
            Class::Peer | Class::Control => MAX_MESSAGE_BYTES,
        };
        Capacity { payload: payload_of(max_message), takes_metadata: features.include(Features::METADATA) }
    }

    /// Of a client. It gets metadata only if it asks for it.
    pub fn of_client(max_message: usize) -> Capacity {
        Capacity { payload: payload_of(max_message), takes_metadata: true }
    }

    pub fn takes(self, key: &ObjectKey, object: &Object) -> bool {
        key.key().len() + object.value_bytes() <= self.payload && (self.takes_metadata || !object.has_metadata())
    }
}
