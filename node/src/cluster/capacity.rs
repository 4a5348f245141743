//! How much user data fits into one message of a connection.

use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_proto::connection::{MAX_LARGE_BYTES, MAX_MESSAGE_BYTES, payload_of};
use starling_proto::hello::Class;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    /// Bytes of keys and values in one message.
    pub payload: usize,
}

impl Capacity {
    pub fn of(class: Class) -> Capacity {
        let max_message = match class {
            Class::Bulk | Class::Data => MAX_LARGE_BYTES,
            Class::Peer | Class::Control => MAX_MESSAGE_BYTES,
        };
        Capacity { payload: payload_of(max_message) }
    }

    pub fn of_client(max_message: usize) -> Capacity {
        Capacity { payload: payload_of(max_message) }
    }

    pub fn takes(self, key: &ObjectKey, object: &Object) -> bool {
        key.key().len() + object.value_bytes() <= self.payload
    }
}
