//! Transfers at full speed, among many accounts and among few, beside MongoDB and etcd.

use std::path::Path;

use super::{LOAD_KEYS, Transfers};
use crate::args::LoadArgs;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, PUTS, Run};
use crate::page::Section;
use crate::report::{grouped, markdown, median, number, ratio};
use crate::samples::{CPU, Column, P50, P99, RATE, Sample};
use crate::systems::{Bank, Etcd, MongoDb, Peer, Setup, StarlingBank, TransferMethod};

const HOT_ACCOUNTS: u64 = 10;
const ROWS: [&str; 4] = ["Starling, bounded adds", "Starling, snapshot and puts", "MongoDB", "etcd"];
const TITLES: [&str; 9] =
    ["system", "transfers/s", "first row ÷ this row", P50.0, P99.0, "max, ms", CPU.0, "fewest", "failed"];

pub async fn measure(args: &LoadArgs, data: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
    let mut starling = Transfers::open(StarlingBank::start(Setup::default(), args.keys).await?, args.keys).await?;
    let mut mongodb = open_peer::<MongoDb>(args, data, parts).await;
    let mut etcd = open_peer::<Etcd>(args, data, parts).await;
    let mut tables = Vec::new();
    for among in [args.keys, HOT_ACCOUNTS] {
        let [mut adds, mut snapshots, mut of_mongodb, mut of_etcd] = ROWS.map(|label| Row { label, runs: Vec::new() });
        for _ in 0..args.rounds {
            for (row, method) in [(&mut adds, TransferMethod::Adds), (&mut snapshots, TransferMethod::Snapshot)] {
                starling.bank.method = method;
                row.add_run(Some(&mut starling), among, args, parts).await;
            }
            of_mongodb.add_run(mongodb.as_mut(), among, args, parts).await;
            of_etcd.add_run(etcd.as_mut(), among, args, parts).await;
        }
        tables.push(format!(
            "Among {} accounts:\n\n{}",
            grouped(among),
            table(&[adds, snapshots, of_mongodb, of_etcd])
        ));
    }
    starling.audit(parts).await;
    if let Some(mongodb) = &mongodb {
        mongodb.audit(parts).await;
    }
    if let Some(etcd) = &etcd {
        etcd.audit(parts).await;
    }
    let text = format!(
        "{CLIENTS} clients move money between two random accounts. Each system answers when two of its three servers \
         have synced the commit. MongoDB runs a multi-document transaction, and etcd a read followed by a transaction. \
         Latency and CPU time include the retries after conflicts. Starling's clients give up within their timeout of \
         5 s, and the other clients after 120 s. *Max* is the slowest transfer of all runs. *Fewest* \
         is the lowest number of transfers that any client made in a run of {} s. The benchmark checks the total and \
         the balances of each system at the end.\n\n{}\n{} {}",
        args.duration.as_secs_f64(),
        tables.join("\n"),
        MongoDb::note(),
        Etcd::note(),
    );
    Ok(Section { text, chart: None })
}

/// None if the peer is not installed, or has failed.
async fn open_peer<P: Peer + Bank>(args: &LoadArgs, data: &Path, parts: &FailedParts) -> Option<Transfers<P>> {
    P::version()?;
    let dir = data.join(P::PROGRAM);
    let opened = async { Transfers::open(P::start(&dir, args.values()).await?, args.keys).await };
    parts.check(P::SYSTEM.text(), opened.await)
}

fn table(rows: &[Row]) -> String {
    let mut lines = vec![TITLES.map(str::to_owned).to_vec()];
    lines.extend(rows.iter().filter_map(|row| row.cells(&rows[0])));
    markdown(&lines)
}

struct Row {
    label: &'static str,
    runs: Vec<Run>,
}

impl Row {
    async fn add_run<B: Bank>(
        &mut self,
        system: Option<&mut Transfers<B>>,
        among: u64,
        args: &LoadArgs,
        parts: &FailedParts,
    ) {
        let Some(system) = system else { return };
        system.among = among;
        let (condition, earlier_failures) = (format!("{}, {among} accounts", self.label), system.ledger.failures());
        let sample = Sample::take_until_idle(&*system, &condition, PUTS, LOAD_KEYS, args.duration).await;
        // A transfer that starves until its deadline has often begun in the warm-up, which a run does not count.
        let errors = system.ledger.failures() - earlier_failures;
        self.runs.extend(parts.check(&condition, sample).map(|sample| Run { errors, ..sample.run }));
    }

    /// None if the row has no run. A median would hide starvation, so some cells show the worst run.
    fn cells(&self, first: &Row) -> Option<Vec<String>> {
        let rate = self.median(RATE)?;
        Some(vec![
            self.label.to_owned(),
            number(rate),
            ratio(first.median(RATE).map(|first| first / rate)),
            number(self.median(P50)?),
            number(self.median(P99)?),
            number(self.runs.iter().map(|run| run.max_micros / 1e3).reduce(f64::max)?),
            number(self.median(CPU)?),
            grouped(self.runs.iter().map(|run| run.fewest_per_client).min()?),
            grouped(self.runs.iter().map(|run| run.errors).sum()),
        ])
    }

    fn median(&self, (_, value): Column) -> Option<f64> {
        median(self.runs.iter().map(value))
    }
}
