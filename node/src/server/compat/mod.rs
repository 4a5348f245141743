//! Serves protocol 1, which the clients of 227e1fb and 5c3b54d speak, by calling today's services. `bucket_types.rs` adapts
//! the replies of protocol 2 for c5a66c9, and `backups.rs` refuses its incomplete backups.

pub(super) mod backups;
pub(super) mod bucket_types;
pub(super) mod control;
pub(super) mod data;
pub(super) mod plain_text;
