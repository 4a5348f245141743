//! The simulated machines: time, randomness, network and processes. This module knows nothing about Starling.
//!
//! One thread runs everything, in ticks of one millisecond. In each tick the network first delivers what is due, then
//! each host runs until it has nothing left to do before the end of the tick. A message is delivered at the start of a
//! later tick. Within one tick, hosts affect each other only in two ways: they draw from the same random generator, and
//! a reader makes room in the window of its sender. Hosts therefore always run in the same order, which keeps runs
//! deterministic.
//!
//! An idle host is skipped for up to ten ticks.

pub mod host;
pub mod network;
pub mod rng;
mod syscalls;
pub mod time;
