//! `starling-node-broken`: a node with a deliberate fault, to test the tests.
//!
//! Release builds contain no deliberate faults, so it does not start there.

use std::env;
use std::process::ExitCode;

use starling_core::fault::{self, Fault};

/// Names the fault.
const VARIABLE: &str = "DELIBERATE_FAULT";

fn main() -> ExitCode {
    let named = env::var(VARIABLE).map_err(|error| format!("{VARIABLE} names no mistake: {error}"));
    match named.and_then(|name| name.parse::<Fault>().map_err(|unknown| unknown.to_string())) {
        Ok(fault) => {
            eprintln!("This node makes a mistake on purpose, so do not keep data with it. {}", fault.mistake());
            fault::switch_on(fault);
            starling_node::process::program::main(|| ())
        }
        Err(reason) => {
            eprintln!("starling-node-broken: {reason}");
            ExitCode::from(2)
        }
    }
}
