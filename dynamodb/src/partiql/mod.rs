//! PartiQL, in the subset that DynamoDB documents. A statement becomes requests such as `Query` or `UpdateItem`, and
//! the node carries them out like a client's requests. So statements have the same permissions, limits and retries.
//!
//! | step | file | job |
//! | --- | --- | --- |
//! | 1 | `call.rs` | finds the statements in a call |
//! | 2 | `lexer.rs`, `parser/`, `syntax.rs` | parse a [`Statement`]. Parameters are values, and never pass the lexer |
//! | 3 | `plan.rs`, `keys.rs`, `render.rs` | make a [`Plan`] for the table's definition |
//! | 4 | `single.rs`, `batch.rs`, `transaction.rs` | write the requests, and combine their responses |
//!
//! The requests of a `SELECT` only fetch items by key. `rows.rs` applies the `WHERE` clause and the columns, because
//! `GetItem` has no filter, and the filter of a `Query` cannot name the key.
//!
//! The parser is our own. The crate `partiql-parser` has no `INSERT`, `UPDATE` or `DELETE`, and `sqlparser` has neither
//! sets nor DynamoDB's forms of these statements.

mod batch;
mod call;
mod keys;
mod lexer;
mod lookalikes;
mod mistake;
mod parser;
mod plan;
mod render;
mod rows;
mod single;
mod syntax;
mod transaction;

pub use self::batch::Batch;
pub use self::call::{Request, Source};
pub use self::mistake::{Mistake, Place};
pub use self::plan::Plan;
pub use self::single::{Execution, Single};
pub use self::syntax::Statement;
pub use self::transaction::Transaction;
