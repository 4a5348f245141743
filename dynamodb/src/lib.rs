//! DynamoDB's API without I/O: it parses and checks requests, turns them into reads and writes of strict keys, and
//! writes the responses. `node/src/services/tables/` carries out these reads and writes.
//!
//! | module | job |
//! | --- | --- |
//! | [`value`] | attribute values, items and exact numbers |
//! | [`expression`] | conditions, updates and projections, also from the legacy parameters |
//! | [`table`] | the definition of a table, and the requests that change it |
//! | [`catalog`] | the strict key that holds a definition, and the lease under which nodes cache it |
//! | [`key`] | the strict key of an item |
//! | [`edit`] | the change of one item, which the key's proposer evaluates |
//! | [`request`] | the requests that read and write items |
//! | [`partiql`] | statements, which become these requests |
//! | [`signature`] | Signature Version 4 |
//!
//! `docs/internals/tables.md` gives the reasons for the design.

pub mod catalog;
mod cost;
pub mod edit;
mod error;
pub mod expression;
mod json;
pub mod key;
mod operation;
pub mod partiql;
pub mod readable_key;
pub mod request;
pub mod signature;
pub mod table;
pub mod value;

pub use self::error::{Error, ErrorKind, Result};
pub use self::operation::{
    ControlOperation, Operation, PageOperation, ReadOperation, StatementOperation, WriteOperation,
};
