//! Keys that several regions write.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use starling_client::{Action, Client};
use starling_core::transaction::MAX_KEYS;
use starling_proto::zone_delays::ZoneDelays;

use super::workers::{WORKERS, warm_cluster};
use crate::args::LoadArgs;
use crate::report::{markdown, number};
use crate::systems::{BUCKET, StretchedCluster, key_name};

/// The keys of the large transaction that the regions write meanwhile.
const BUSY_KEYS: [u64; 3] = [20, 50, 80];
/// The pause before each large transaction, in which the cleanup of the previous one ends.
const PAUSE: Duration = Duration::from_secs(1);

pub async fn measure(args: &LoadArgs, all_delays: &[ZoneDelays]) -> anyhow::Result<String> {
    let titles = [
        "round trips",
        "hot key, adds/s",
        "the same, z1 and z2 cut apart",
        "100 keys beside writes, ms",
        "beside transfers, ms",
    ];
    let mut rows = vec![titles.map(str::to_owned).to_vec()];
    for &delays in all_delays {
        let starling = warm_cluster(delays).await?;
        let beside_writes = large_transactions(&starling, 1, args.rounds).await?;
        let beside_transfers = large_transactions(&starling, 2, args.rounds).await?;
        let healthy = hot_key(&starling, args.total_duration()).await?;
        let split = tokio::select! {
            rates = hot_key(&starling, args.total_duration()) => rates?,
            Err(error) = starling.keep_first_cut_from(1) => return Err(error),
        };
        let row = vec![delays.to_string(), healthy, split, beside_writes, beside_transfers];
        eprintln!("{}", row.join(" | "));
        rows.push(row);
    }
    Ok(format!(
        "On the *hot key*, {WORKERS} clients in each region add to one number. The rates are those of z1, z2 and z3. The \
         last two columns have the times of single transactions of {MAX_KEYS} keys from z3, while each region keeps one of \
         those keys busy.\n\n{}",
        markdown(&rows)
    ))
}

/// The rate of acknowledged adds in each region.
async fn hot_key(starling: &StretchedCluster, duration: Duration) -> anyhow::Result<String> {
    let rate = async |client: &Client| {
        let (bucket, began, added) = (client.strict(BUCKET)?, Instant::now(), Cell::new(0.0));
        let add = async |_| {
            while began.elapsed() < duration {
                let is_added = bucket.add("hot", 1).await.is_ok();
                added.update(|count| count + f64::from(is_added));
            }
        };
        join_all((0..WORKERS).map(add)).await;
        anyhow::Ok(number(added.get() / began.elapsed().as_secs_f64()))
    };
    Ok(try_join_all(starling.clients.iter().map(rate)).await?.join("; "))
}

/// Each rival changes `rival_keys` keys at once: a busy key, and keys of its own.
async fn large_transactions(starling: &StretchedCluster, rival_keys: u64, count: u32) -> anyhow::Result<String> {
    let add_to = async |client: &Client, keys: Vec<u64>| {
        let bucket = client.strict(BUCKET)?;
        match keys[..] {
            [key] => drop(bucket.add(key_name(key), 1).await?),
            _ => drop(
                client.transaction().actions(keys.iter().map(|key| Action::add(&bucket, key_name(*key), 1))).await?,
            ),
        }
        anyhow::Ok(())
    };
    let is_done = Cell::new(false);
    let rival = async |(client, busy): (&Client, u64)| {
        while !is_done.get() {
            add_to(client, (0..rival_keys).map(|own| busy + own * MAX_KEYS as u64).collect()).await?;
        }
        anyhow::Ok(())
    };
    let large = async {
        let mut times = Vec::new();
        for _ in 0..count {
            tokio::time::sleep(PAUSE).await;
            let began = Instant::now();
            let committed = add_to(&starling.clients[2], (0..MAX_KEYS as u64).collect()).await;
            times
                .push(committed.map_or_else(|_| "failed".to_owned(), |()| number(began.elapsed().as_secs_f64() * 1e3)));
        }
        is_done.set(true);
        anyhow::Ok(times.join("; "))
    };
    Ok(tokio::try_join!(large, try_join_all(starling.clients.iter().zip(BUSY_KEYS).map(rival)))?.0)
}
