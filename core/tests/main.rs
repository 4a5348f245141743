//! The tests of the core's modules. They are one binary, so the models that they share are compiled once.

mod access;
mod agreement;
mod causality;
mod change;
mod compat;
mod expiry;
mod feed;
mod get_machine;
mod keyring;
mod layout;
mod limits;
mod merge_laws;
mod paxos;
mod placement;
mod put_machine;
mod rebuild;
mod replacement;
mod replica;
mod restoration;
mod ring;
mod settings;
mod support;
mod tombstone_gc;
mod transition;
mod tree;
mod write_routing;
