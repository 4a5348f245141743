//! Starling beside etcd, Valkey and the bare cluster. Each has three processes, and syncs every write on two of them.

use std::path::Path;
use std::time::Duration;

use starling_core::quorum::Level;
use starling_load::Operation;

use super::Outcome;
use crate::aims::{Aim, Bound};
use crate::args::LoadArgs;
use crate::measure::{Case, filled};
use crate::report::median;
use crate::samples::{self, CPU, Column, P99, RATE, Sample};
use crate::systems::{BareCluster, Etcd, Name, Setup, StarlingCluster, System, Valkey};
use crate::usage::{Usage, wait_until_idle};

const PUT_CLIENTS: [usize; 2] = [64, 256];
const GETS: Case = Case { operation: Operation::Get, clients: 64, rate: None };
/// The condition of Starling's gets that read one copy, as those of Valkey do.
const R_ONE: &str = "Starling, r=one";
/// A system that writes nothing for this long has finished its compactions.
pub const QUIET: Duration = Duration::from_millis(250);

const PUT_AIMS: [(Column, Bound); 3] =
    [(RATE, Bound::AtLeast(1.2)), (CPU, Bound::AtMost(1.0)), (P99, Bound::AtMost(1.0))];
const GET_CPU_AIM: Bound = Bound::AtMost(1.5);

struct Systems {
    starling: StarlingCluster,
    bare: BareCluster,
    etcd: Option<Etcd>,
    valkey: Option<Valkey>,
}

pub async fn measure(args: &LoadArgs, data: &Path) -> anyhow::Result<Outcome> {
    let (etcd, valkey) = (Etcd::version(), Valkey::version());
    let versions = format!("{} {}", note(Name::Etcd, etcd.as_deref()), note(Name::Valkey, valkey.as_deref()));
    eprintln!("{versions}\nstarting the systems and writing {} keys to each", args.keys);
    let starling = ready(StarlingCluster::start(Setup::default(), args.keys, args.values()).await?, args).await?;
    let bare = ready(BareCluster::start(data, &starling.store_folder()?, args.values()).await?, args).await?;
    let mut systems = Systems { starling, bare, etcd: None, valkey: None };
    if etcd.is_some() {
        systems.etcd = Some(ready(Etcd::start(&data.join("etcd"), args.values()).await?, args).await?);
    }
    if valkey.is_some() {
        systems.valkey = Some(ready(Valkey::start(&data.join("valkey"), args.values()).await?, args).await?);
    }

    let mut samples = Vec::new();
    for operation in (0..args.rounds()).flat_map(|_| args.only.iter().copied()) {
        if operation == Operation::Get {
            samples.extend(systems.take_turns(GETS, args).await?);
            samples.push(systems.get_one_copy(args).await?);
        } else {
            for clients in PUT_CLIENTS {
                samples.extend(systems.take_turns(puts(clients), args).await?);
            }
        }
    }
    let sizes = format!("{} {versions}", args.describe(args.keys));
    Ok(Outcome { sizes, aims: aims(&samples), details: tables(&samples), samples })
}

pub fn note(peer: Name, version: Option<&str>) -> String {
    match version {
        Some(version) => format!("{} {version}.", peer.text()),
        None => format!("{} was not found on the PATH, so it was not measured.", peer.text()),
    }
}

/// Preloads the system, and waits until it is idle.
pub async fn ready<S: System>(system: S, args: &LoadArgs) -> anyhow::Result<S> {
    let system = filled(system, args.keys).await?;
    wait_until_idle(&system.pids(), QUIET).await?;
    Ok(system)
}

fn puts(clients: usize) -> Case {
    Case { operation: Operation::Put, clients, rate: None }
}

impl Systems {
    async fn take_turns(&self, case: Case, args: &LoadArgs) -> anyhow::Result<Vec<Sample>> {
        let mut samples = vec![turn(&self.starling, case, args).await?, turn(&self.bare, case, args).await?];
        if let Some(etcd) = &self.etcd {
            samples.push(turn(etcd, case, args).await?);
        }
        if let Some(valkey) = &self.valkey {
            samples.push(turn(valkey, case, args).await?);
        }
        Ok(samples)
    }

    async fn get_one_copy(&mut self, args: &LoadArgs) -> anyhow::Result<Sample> {
        self.starling.r = Level::One;
        let sample = Sample::take(&self.starling, R_ONE, GETS, args.keys, args.duration()).await;
        self.starling.r = Level::Default;
        sample
    }
}

async fn turn<S: System>(system: &S, case: Case, args: &LoadArgs) -> anyhow::Result<Sample> {
    take_until_idle(system, S::NAME.text(), case, args).await
}

/// Makes a run. The work that puts leave behind, such as a compaction, counts as their CPU time, and has ended before
/// the next run.
pub async fn take_until_idle(
    system: &impl System,
    condition: &str,
    case: Case,
    args: &LoadArgs,
) -> anyhow::Result<Sample> {
    let mut sample = Sample::take(system, condition, case, args.keys, args.duration()).await?;
    if case.operation == Operation::Put {
        let pids = system.pids();
        let before = Usage::of(&pids)?;
        wait_until_idle(&pids, QUIET).await?;
        let puts = sample.run.per_second * args.duration().as_secs_f64();
        sample.run.cpu_micros += Usage::of(&pids)?.cpu_micros_since(&before) as f64 / puts;
    }
    Ok(sample)
}

/// Each measure is compared with the peer that is best in that measure. A row is left out if its peers were not measured.
fn aims(samples: &[Sample]) -> Vec<Aim> {
    let value = |condition: &str, case: Case, (_, of): Column| {
        median(samples.iter().filter(|sample| sample.condition == condition && sample.run.case == case).map(of))
    };
    let aim = |what: &str, condition: &str, case: Case, (column, bound): (Column, Bound), peers: &[Name]| {
        let peers = peers.iter().filter_map(|peer| Some((peer.text(), value(peer.text(), case, column)?)));
        let (peer, best) = match bound {
            Bound::AtLeast(_) => peers.max_by(|one, other| one.1.total_cmp(&other.1))?,
            Bound::AtMost(_) => peers.min_by(|one, other| one.1.total_cmp(&other.1))?,
        };
        let measure = format!("{what}, {} clients, beside {peer}: {}", case.clients, column.0);
        Some(Aim::new(measure, value(condition, case, column)?, best, bound))
    };
    let mut aims = Vec::new();
    for peers in [&[Name::Etcd, Name::Valkey][..], &[Name::BareCluster]] {
        for case in PUT_CLIENTS.map(puts) {
            aims.extend(PUT_AIMS.into_iter().filter_map(|of| aim("puts", Name::Starling.text(), case, of, peers)));
        }
    }
    aims.extend(aim("gets at `r=one`", R_ONE, GETS, (CPU, GET_CPU_AIM), &[Name::Valkey]));
    aims
}

fn tables(samples: &[Sample]) -> String {
    let table = |clients: usize| {
        let samples: Vec<Sample> =
            samples.iter().filter(|sample| sample.run.case.clients == clients).cloned().collect();
        (!samples.is_empty()).then(|| samples::table(&format!("{clients} clients"), [RATE, CPU, P99], &samples))
    };
    PUT_CLIENTS.into_iter().filter_map(table).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::Run;
    use crate::report::tests::run;

    #[test]
    fn each_measure_is_compared_with_the_peer_that_is_best_in_it() {
        let sample = |(name, rate, cpu_micros): (Name, f64, f64)| Sample {
            condition: name.text().to_owned(),
            processes: 3,
            run: Run { case: puts(64), cpu_micros, ..run(name, rate) },
        };
        let samples = [(Name::Starling, 900.0, 60.0), (Name::Etcd, 600.0, 90.0), (Name::Valkey, 300.0, 30.0)];
        let table = crate::aims::table(&aims(&samples.map(sample)));
        let rows: Vec<Vec<&str>> = table.lines().skip(2).map(|row| row.split('|').map(str::trim).collect()).collect();
        assert_eq!(rows[0][1..5], ["puts, 64 clients, beside etcd: per second", "900", "600", "1.50"]);
        assert_eq!(rows[1][1..5], ["puts, 64 clients, beside Valkey: CPU, µs", "60.0", "30.0", "2.00"]);
        assert_eq!(rows.len(), PUT_AIMS.len());
    }
}
