//! One test binary, so that the shared code is compiled once.

mod causality;
mod durability;
mod expiry;
mod last_write_wins;
mod messages;
mod model;
mod strict_reads;
mod support;
