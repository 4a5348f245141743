//! A node as a process of the operating system: its command line, data directory, ports, threads and signals.

mod descriptors;
mod disk_reserve;
mod inspection;
mod probe;
pub mod program;
mod run;
mod threads;
