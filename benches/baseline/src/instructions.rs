//! Counts the CPU instructions of single steps of the core, with callgrind. The counts do not depend on the load of the
//! machine, so they show small changes that timings cannot resolve.

use std::hint::black_box;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, io};

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use starling_benches::{LIMITS, bytes, key, minter, put_plan, write, written};
use starling_core::codec;
use starling_core::context::Context;
use starling_core::coordinate::{Mutation, coordinate};
use starling_core::ids::ClusterId;
use starling_core::object::BorrowedObject;
use starling_core::put::{Action, Event, PutMachine, PutPlan};
use starling_core::token::Token;
use starling_core::tree::{Fingerprint, Sum};

use crate::report::{markdown, number};

const VALUE_BYTES: usize = 1024;
const REPETITIONS: u32 = 2000;

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Step {
    /// copy an object, and apply a write to it
    Coordinate,
    /// copy an object, and merge a newer one
    Merge,
    /// the state machine of a write to three replicas
    PutMachine,
    /// encode and decode a context
    Context,
    /// encode an object
    Encode,
    /// decode a stored object
    Decode,
    /// hash an object for its tree
    Hash,
}

/// The table of instruction counts, or `None` if valgrind is not installed.
pub fn table() -> anyhow::Result<Option<String>> {
    if Command::new("valgrind").arg("--version").output().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Ok(None);
    }
    let mut rows = vec![vec!["step".to_owned(), "instructions".to_owned()]];
    for step in Step::value_variants().iter().filter_map(Step::to_possible_value) {
        // Subtract two runs of different length, so that the program's startup cancels out.
        let added = count(step.get_name(), 2 * REPETITIONS)? - count(step.get_name(), REPETITIONS)?;
        let description = step.get_help().map(ToString::to_string).unwrap_or_default();
        rows.push(vec![description, number(added / f64::from(REPETITIONS))]);
    }
    Ok(Some(format!("**Steps of the core, with a value of 1 KiB**\n\n{}", markdown(&rows))))
}

fn count(step: &str, times: u32) -> anyhow::Result<f64> {
    let profile = tempfile::NamedTempFile::new()?;
    let mut callgrind = Command::new("valgrind");
    callgrind.args(["--tool=callgrind", "--quiet", &format!("--callgrind-out-file={}", profile.path().display())]);
    let ended = callgrind.arg(env::current_exe()?).args(["repeat", step, &times.to_string()]).output()?;
    ensure!(ended.status.success(), "callgrind has failed: {}", String::from_utf8_lossy(&ended.stderr));
    let profile = fs::read_to_string(profile.path())?;
    let total = profile.lines().find_map(|line| line.strip_prefix("summary: "));
    Ok(total.context("the profile of callgrind has no summary")?.parse()?)
}

/// Repeats one step. This is the code that runs under callgrind.
pub fn repeat(step: Step, times: u32) -> anyhow::Result<()> {
    let ((old, counter), key, plan) = (written(1, bytes(VALUE_BYTES)), key(1), put_plan());
    let next = Mutation { seen: old.seen(), ..write(2, bytes(VALUE_BYTES)) };
    let apply = || {
        let mut object = black_box(&old).clone();
        coordinate(&mut object, &mut Some(counter), next.clone(), &minter(1), &LIMITS).map(|_| object)
    };
    let new = apply()?;
    let context = Context::new(ClusterId(1), Token::of(&key), new.seen());
    let encoded = ::bytes::Bytes::from(codec::encode(&new));
    for _ in 0..times {
        match step {
            Step::Coordinate => keep(apply()?),
            Step::Merge => black_box(&mut old.clone()).merge(&new),
            Step::PutMachine => keep(acknowledged(plan.clone())),
            Step::Context => keep(Context::decode(&black_box(&context).encode())?),
            Step::Encode => keep(codec::encode(black_box(&new))),
            Step::Decode => {
                let object: BorrowedObject = codec::decode(black_box(&encoded), encoded.len(), "an object")?;
                keep(object.into_object(|value| encoded.slice_ref(value))?);
            }
            Step::Hash => keep(Sum::of(&key, Fingerprint::of(black_box(&new).clock()))),
        }
    }
    Ok(())
}

fn acknowledged(plan: PutPlan) -> PutMachine {
    let (mut put, _) = PutMachine::start(plan);
    let sent = put.step(Duration::ZERO, Event::Minted);
    keep(put.step(Duration::ZERO, Event::Coordinated));
    for action in sent {
        if let Action::Store { to, .. } = action {
            keep(put.step(Duration::ZERO, Event::Stored { by: to }));
        }
    }
    put
}

/// Keeps the compiler from removing the work.
fn keep<T>(result: T) {
    black_box(result);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_runs_to_its_end() {
        Step::value_variants().iter().for_each(|step| repeat(*step, 1).unwrap());
        assert!(acknowledged(put_plan()).is_done());
    }
}
