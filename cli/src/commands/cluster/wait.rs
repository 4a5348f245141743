//! Waits for a change of the ring, and shows its progress on each node.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::ProgressBar;
use starling_admin::names::Names;
use starling_admin::ring_change::ring_change;
use starling_core::ids::NodeId;
use starling_core::layout::LayoutVersion;
use starling_proto::control::PeerView;
use starling_proto::deadline_in;

use crate::args::parse_duration;
use crate::commands::refresh::EVERY;
use crate::output::{Failure, Kind, Out};

/// Without a terminal, a line of progress is printed at this interval.
const NOTE_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Wait until the change is in effect: all data is copied, and the nodes that leave hold nothing
    #[arg(long)]
    wait: bool,
    /// The longest time for --wait
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
}

impl WaitArgs {
    pub fn limit(&self) -> Option<Duration> {
        self.wait.then_some(self.timeout)
    }
}

/// Shows what a command waits for: on a terminal until it is dropped, and elsewhere as a note now and then.
pub struct Progress<'a> {
    out: &'a Out,
    spinner: ProgressBar,
    noted: Instant,
}

impl Progress<'_> {
    pub fn new(out: &Out) -> Progress<'_> {
        Progress { out, spinner: out.spinner(), noted: Instant::now() }
    }

    /// The spinner shows `left`. The periodic note also shows `heading`.
    pub fn show(&mut self, heading: impl Display, left: &str) {
        self.spinner.set_message(left.to_owned());
        self.spinner.tick();
        if !self.out.shows_progress() && self.noted.elapsed() >= NOTE_EVERY {
            self.noted = Instant::now();
            self.out.note(format!("{heading}: {left}"));
        }
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.spinner.finish_and_clear();
    }
}

/// Waits until only the new layout is in use and the leaving members hold no data. Unlike the client's `wait_settled`,
/// this function asks every node, to show how much data each still has to copy.
///
/// # Errors
/// [`Kind::Incomplete`] after `limit`. The message names the nodes that are not done.
pub async fn wait_settled(
    peers: &[PeerView],
    leavers: &BTreeSet<NodeId>,
    version: LayoutVersion,
    limit: Duration,
    out: &Out,
) -> Result<(), Failure> {
    let deadline = deadline_in(limit);
    let mut progress = Progress::new(out);
    while let Some(left) = left_to_do(peers, leavers, version).await {
        progress.show(format_args!("layout {version} is chosen, but not in effect yet"), &left);
        if Instant::now() >= deadline {
            let limit = humantime::format_duration(limit);
            let message = format!("layout {version} is chosen, but not in effect after {limit}: {left}");
            return Err(Failure::new(Kind::Incomplete, message).hint(
                "the change continues in the background: `starling cluster transfers --watch` shows the progress",
            ));
        }
        tokio::time::sleep(EVERY.min(deadline.saturating_duration_since(Instant::now()))).await;
    }
    Ok(())
}

pub async fn left_to_do(peers: &[PeerView], leavers: &BTreeSet<NodeId>, version: LayoutVersion) -> Option<String> {
    let names = Names::of_peers(peers);
    let leavers: Vec<String> = leavers.iter().map(|node| names.node(*node)).collect();
    match ring_change(peers, names).await {
        Some(change) => change.left_to_do(version.0, &leavers),
        None => Some("no node answers".to_owned()),
    }
}
