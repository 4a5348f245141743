//! DynamoDB's API beside the same strict requests over Starling's own HTTP, and updates of one hot item.

mod requests;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::ensure;

use self::requests::{Api, Client, RANGE_LENGTH, Request, Requests, Tally};
use crate::args::LoadArgs;
use crate::dataset::Dataset;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, GETS, PUTS, ready};
use crate::page::Section;
use crate::report::{grouped, markdown, ratio};
use crate::samples::{self, CPU, P99, RATE, Sample};
use crate::systems::{Setup, StarlingCluster, System as _};

const GROUP_SIZE: u64 = 100;
/// Each request, with its label in each API that it is measured in. Each API is compared with the next one.
const REQUESTS: [(Request, &[(Api, &str)]); 3] = [
    (Request::Get, &[(Api::PartiQl, "SELECT by key"), (Api::DynamoDb, "GetItem"), (Api::Starling, "strict read")]),
    (Request::Range, &[(Api::DynamoDb, "Query"), (Api::Starling, "strict range")]),
    (Request::Put, &[(Api::DynamoDb, "PutItem"), (Api::Starling, "strict write")]),
];

pub async fn measure(args: &LoadArgs, parts: &FailedParts) -> anyhow::Result<Section> {
    let cluster = StarlingCluster::start(Setup::default(), args.few_keys(), args.values()).await?;
    let (data, tally) = (Dataset::new(args.few_keys(), GROUP_SIZE, args.values()), Arc::<Tally>::default());
    let system = |api, request| Requests { cluster: &cluster, data: &data, tally: &tally, api, request };
    let hot = system(Api::DynamoDb, Request::Add);
    hot.clients(1).await?.remove(0).create_table().await?;
    for api in [Api::DynamoDb, Api::Starling] {
        ready(system(api, Request::Put), data.keys).await?;
    }
    // Failures during the preload do not count, because the preload retries its failed writes.
    tally.failures.store(0, Relaxed);

    let mut samples = Vec::new();
    for (request, apis) in REQUESTS {
        let mut turns = apis.to_vec();
        for _ in 0..args.rounds {
            for &(api, label) in &turns {
                samples.push(turn(&system(api, request), label, args).await?);
            }
            turns.reverse();
        }
    }
    for _ in 0..args.rounds {
        samples.push(turn(&hot, "UpdateItem of one item", args).await?);
    }
    let checked = check(hot.clients(1).await?.remove(0), &tally).await;
    let text = format!(
        "{CLIENTS} HTTP clients use a table and an `ordered-strict` bucket of the same cluster, without retries. Each \
         holds {} values of {} bytes. A query or a range returns {RANGE_LENGTH} values.\n\n{}\n{}\n{}",
        grouped(data.keys),
        grouped(requests::value(&data, 0).len() as u64),
        samples::table(&[RATE, P99, CPU], &samples),
        ratios(&samples),
        parts.check("the check of all answers", checked).unwrap_or_default(),
    );
    Ok(Section { text, chart: None })
}

async fn turn(system: &Requests<'_>, label: &str, args: &LoadArgs) -> anyhow::Result<Sample> {
    let case = match system.request {
        Request::Get | Request::Range => GETS,
        Request::Put | Request::Add => PUTS,
    };
    Sample::take_until_idle(system, label, case, system.data.keys, args.duration).await
}

/// Checks that no request failed and that the sum equals the acknowledged adds. Returns a sentence for the report.
async fn check(mut client: Client, tally: &Tally) -> anyhow::Result<String> {
    let (sum, adds, failures) = (client.read_sum().await?, tally.adds.load(Relaxed), tally.failures.load(Relaxed));
    ensure!(
        failures == 0 && sum == adds,
        "{failures} requests failed or got a wrong answer; the sum is {sum} after {adds} acknowledged adds"
    );
    Ok(format!("No request failed. The item's final value equals the {} acknowledged updates.", grouped(adds)))
}

fn ratios(samples: &[Sample]) -> String {
    let mut rows = vec![vec!["requests".to_owned(), "ratio of ops/s".to_owned()]];
    for (_, apis) in REQUESTS {
        for ((_, name), (_, reference)) in apis.iter().zip(&apis[1..]) {
            let median = samples::median_ratio(samples, RATE, name, reference);
            rows.push(vec![format!("{name} ÷ {reference}"), ratio(median)]);
        }
    }
    markdown(&rows)
}
