//! Simulates whole Starling clusters in one process. One seed determines the complete run.
//!
//! Real nodes and real clients run on a simulated network, disk and clock while faults are injected. Two components
//! look for broken promises. The witness sees every disk and every message at each step, and the checker sees only what
//! clients saw. `docs/internals/simulator.md` lists what they check.
//!
//! Where to read next: [`scenario`] (which faults happen, and when), [`run`] (the steps of a run), [`workload`] (the clients),
//! [`availability`] (which requests must succeed), [`witness`] (the invariants), `kernel` (simulated time, network and
//! processes). [`campaign`] runs many seeds, [`shrink`] reduces a failing run, and [`trial`] checks that the simulator finds
//! deliberate faults in the product. [`scale`] counts the traffic of large clusters.

mod arguments;
mod availability;
mod bulk_splitter;
mod campaign;
mod describe;
mod excuse;
mod kernel;
mod logs;
mod message_decoder;
mod name_service;
mod names;
mod observer;
mod panics;
mod run;
mod scale;
mod scenario;
mod server;
mod shrink;
mod single;
mod summary;
mod transcript;
mod trial;
mod verdict;
mod witness;
mod workload;

use std::process::ExitCode;

use clap::Parser as _;

use arguments::{Arguments, Command};

fn main() -> ExitCode {
    // SAFETY: no other thread runs yet. With the default action, `… | head` ends the program without an error message.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
    let passed = match Arguments::parse().command {
        Command::Run(arguments) => single::run(&arguments),
        Command::Campaign(arguments) => campaign::run(&arguments),
        Command::Twice(arguments) => campaign::run_twice(&arguments),
        Command::Trial(arguments) => trial::run(&arguments),
        Command::Scale(arguments) => scale::run(&arguments),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("starling-simulate: {error:#}");
            ExitCode::from(2)
        }
    }
}
