//! The tests of this crate, in one binary.

mod catalog;
mod expressions;
mod keys;
mod numbers;
mod partiql;
mod requests;
mod safeguards;
mod signatures;
mod tables;
mod values;
