//! Measures each read with and without writes. A put costs the systems very different CPU times, so a comparison under
//! writes alone would credit the reads of the system that has the cheaper puts.

use std::time::Instant;

use anyhow::ensure;
use starling_load::Workload;

use super::requests::{Access, Requests};
use super::{errors_of, expect_no_errors};
use crate::args::RunArgs;
use crate::dataset::Dataset;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, GETS, at_rate, failures};
use crate::report::{markdown, number, ratio};
use crate::samples::{self, CPU, Column, P50, P99, RATE, Sample};
use crate::systems::{DocumentSystem, System as _};

const WITH_WRITES: &str = "with writes";
const WITHOUT_WRITES: &str = "without writes";

pub struct Reads<'a> {
    args: &'a RunArgs,
    data: &'a Dataset,
    parts: &'a FailedParts,
    samples: Vec<Sample>,
}

impl<'a> Reads<'a> {
    pub fn new(args: &'a RunArgs, data: &'a Dataset, parts: &'a FailedParts) -> Reads<'a> {
        Reads { args, data, parts, samples: Vec::new() }
    }

    /// Gives a system its turn in a round. Round 0 only fills the caches.
    pub async fn turn<S: DocumentSystem>(&mut self, round: u32, system: &S, access: Access, label: &str) {
        let taken = self.take(round, &Requests { system, data: self.data, access }, label).await;
        self.samples.extend(self.parts.check(label, taken).into_iter().flatten());
    }

    /// Returns a description of the method, the table of all runs, and a table with the ratio of `column` for each pair
    /// of labels.
    pub fn report(self, column: Column, title: &str, pairs: &[(String, String)]) -> String {
        expect_no_errors(errors_of(&self.samples), self.parts);
        let mut rows = vec![[title, WITH_WRITES, WITHOUT_WRITES].map(str::to_owned).to_vec()];
        for (label, reference) in pairs {
            let [with, without] = [WITH_WRITES, WITHOUT_WRITES].map(|writes| {
                let (label, reference) = (format!("{label}, {writes}"), format!("{reference}, {writes}"));
                ratio(samples::median_ratio(&self.samples, column, &label, &reference))
            });
            rows.push(vec![label.clone(), with, without]);
        }
        format!(
            "{CLIENTS} clients read as fast as they can, and check every answer. In the rows *{WITH_WRITES}*, other \
             clients start {} overwrites per second, whose CPU time is included.\n\n{}\n{}",
            self.args.write_rate,
            samples::table(&[RATE, P50, P99, CPU], &self.samples),
            markdown(&rows),
        )
    }

    async fn take<S: DocumentSystem>(
        &self,
        round: u32,
        requests: &Requests<'_, S>,
        label: &str,
    ) -> anyhow::Result<Vec<Sample>> {
        let (keys, load) = (requests.keys(), &self.args.load);
        if round == 0 {
            let warm_up = Sample::take(requests, "warm-up", GETS, keys, load.total_duration()).await?;
            ensure!(warm_up.run.errors == 0, "{} reads of the warm-up have failed", warm_up.run.errors);
            return Ok(Vec::new());
        }
        let without = Sample::take(requests, &format!("{label}, {WITHOUT_WRITES}"), GETS, keys, load.duration).await?;

        let writes = at_rate(Workload::PUT, keys, self.args.write_rate.into(), self.args.time_limit);
        let (writes, began) = (writes.start(requests.clients(CLIENTS).await?), Instant::now());
        let mut with = Sample::take(requests, &format!("{label}, {WITH_WRITES}"), GETS, keys, load.duration).await?;
        let written = writes.succeeded();
        eprintln!("    beside {} puts/s", number(written as f64 / began.elapsed().as_secs_f64()));
        writes.stop();
        with.run.errors += failures(&writes.finish().await?);
        ensure!(written > 0, "no put succeeded during the reads: raise --seconds");
        Ok(vec![with, without])
    }
}
