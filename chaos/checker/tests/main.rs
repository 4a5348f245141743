//! One test binary, so that the shared code is compiled once.

mod causality;
mod conditions;
mod data_types;
mod durability;
mod expiry;
mod last_write_wins;
mod linearizability;
mod messages;
mod model;
mod operator;
mod ranges;
mod strict_reads;
mod support;
mod transactions;
