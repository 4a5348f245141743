//! A backup worker that saves one bucket of the bank. It is often slow, and sometimes scans its bucket again.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use starling_client::watch::Event;
use starling_client::{Client, ControlClient, Error, ErrorKind};
use starling_core::cut::{Befores, Cut, CutId, LIFETIME};
use starling_core::name::BucketName;
use starling_core::options::NoOptions;
use starling_core::settings::AnySetting;
use starling_proto::control::{SettingsChange, call};
use starling_proto::cut::{LogEnds, Opening};
use starling_proto::data::SiblingView;
use starling_proto::feed::{FEED_OFF, FeedRequest, FeedStart, FeedsRequest};

use super::{BUCKETS, Balances, Bank, bucket, number_in};
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time;

const TIMEOUT: Duration = Duration::from_secs(6);
/// A feed that has not reached its goal after this many pages is given up for now.
const MAX_PAGES: usize = 100;

pub struct Worker<'a> {
    bank: &'a Bank,
    client: &'a Client,
    number: usize,
    rng: SimRng,
    /// None until a complete scan has ended.
    cursor: Option<String>,
    saved: Balances,
    befores: Befores<Bytes, Option<i64>>,
}

impl<'a> Worker<'a> {
    pub fn new(bank: &'a Bank, client: &'a Client, number: usize) -> Worker<'a> {
        let rng = rng_for(bank.scenario.seed, &format!("backup worker {number}"));
        Worker { bank, client, number, rng, cursor: None, saved: Balances::new(), befores: Befores::default() }
    }

    pub async fn run(mut self) {
        while self.bank.is_open() {
            if let Err(error) = self.take_point().await {
                self.note(&error.to_string());
                self.cursor.take_if(|_| error.kind() == ErrorKind::CursorExpired);
            }
            self.pause(400).await;
        }
    }

    async fn take_point(&mut self) -> Result<(), Error> {
        self.cursor.take_if(|_| self.rng.random_bool(0.05));
        if self.cursor.is_none() {
            self.scan().await?;
        }
        if self.cursor.is_none() {
            return Ok(());
        }
        // A worker that lags behind has to find more in the drain.
        if self.rng.random_bool(0.7) && !self.follow(None).await? {
            return self.read_alone().await;
        }
        let Some((cut, ends)) = self.open_cut().await? else { return Ok(()) };
        let longest = [0, 0, 0, 500, 500, 3000, LIFETIME.as_millis() as u64 + 5000][self.rng.random_range(0..7)];
        self.pause(longest).await;
        self.end_point(cut, ends).await
    }

    /// Scans, and then waits until no cut is open.
    pub async fn prepare(&mut self) -> Result<(), Error> {
        self.scan().await?;
        let last = self.control().await?.ask(call::last_cut(), TIMEOUT).await?;
        tokio::time::sleep(if last.is_open { LIFETIME + TIMEOUT } else { Duration::ZERO }).await;
        self.befores.skip(last.id);
        Ok(())
    }

    /// None if this worker cannot use a cut now.
    pub async fn open_cut(&mut self) -> Result<Option<(Cut, LogEnds)>, Error> {
        let counted = self.bank.log.lock().counted;
        match self.control().await?.try_ask(call::open_cut(buckets(), self.befores.joins_after()), TIMEOUT).await? {
            Opening::Open { cut, is_new, ends } => {
                let mut log = self.bank.log.lock();
                let record = log.cuts.entry(cut.id).or_default();
                record.counted = if is_new { counted } else { record.counted };
                self.befores.begin(cut.id);
                Ok(Some((cut, ends)))
            }
            Opening::Busy(other) => {
                self.befores.skip(other);
                self.finish(other);
                Ok(None)
            }
            Opening::Unsupported => Ok(None),
        }
    }

    pub async fn end_point(&mut self, cut: Cut, ends: LogEnds) -> Result<(), Error> {
        let is_drained = self.follow(Some(ends)).await.unwrap_or(false);
        let closes = self.finish(cut.id);
        let is_confirmed = self.control().await?.try_ask(call::confirm_cut(buckets(), cut, closes), TIMEOUT).await;
        let befores = self.befores.finish(cut.id).filter(|_| is_drained && matches!(is_confirmed, Ok(true)));
        self.note(&format!("cut {}: drained {is_drained}, confirmed {is_confirmed:?}, before {befores:?}", cut.id.0));
        if let Some(befores) = befores {
            let mut point = self.saved.clone();
            befores.into_iter().for_each(|(key, balance)| set(&mut point, key, balance));
            self.bank.log.lock().cuts.entry(cut.id).or_default().points.insert(self.number, point);
        }
        Ok(())
    }

    /// Returns whether the other worker has finished too. The last worker closes the cut, so that a run has many cuts.
    fn finish(&self, cut: CutId) -> bool {
        let mut log = self.bank.log.lock();
        let finished = &mut log.cuts.entry(cut).or_default().finished;
        finished.insert(self.number);
        finished.len() == BUCKETS.len()
    }

    /// Connects to a random member that is up.
    async fn control(&mut self) -> Result<ControlClient, Error> {
        let members = self.client.layout().members().to_vec();
        let mut addresses = Vec::from_iter(members.into_iter().map(|member| member.address));
        addresses.shuffle(&mut self.rng);
        Ok(ControlClient::connect_first_over(&self.bank.network, &addresses).await?)
    }

    async fn scan(&mut self) -> Result<(), Error> {
        let mut watch = self.client.bucket_named(bucket(self.number)).watch().wait(Duration::ZERO).with_scan();
        self.saved.clear();
        self.befores.forget();
        loop {
            let page = match watch.page().await {
                Err(error) if error.code() == Some(FEED_OFF) => {
                    let changes = [(AnySetting::FEED.to_owned(), Some("on".to_owned()))].into();
                    self.control()
                        .await?
                        .change_settings_without_majority(
                            SettingsChange { bucket: bucket(self.number), changes },
                            TIMEOUT,
                        )
                        .await?;
                    return Ok(());
                }
                page => page?,
            };
            if page.may_be_incomplete {
                return Ok(());
            }
            let has_ended = page.events.contains(&Event::Scanned);
            self.apply(page.events);
            if has_ended {
                self.cursor = Some(page.cursor.to_string());
                return Ok(());
            }
        }
    }

    /// Reads until the feed has caught up, or has passed these ends. Returns whether it has got there.
    async fn follow(&mut self, until: Option<LogEnds>) -> Result<bool, Error> {
        let route = self.rng.random();
        // On slow links, all pages would take longer than a run waits for its clients.
        let end = time::now() + LIFETIME;
        for _ in (0..MAX_PAGES).take_while(|_| time::now() < end) {
            let Some(cursor) = self.cursor.clone() else { break };
            let limit = [1, 100][self.rng.random_range(0..2)];
            let feed = FeedRequest { from: FeedStart::After(cursor), limit, ..FeedRequest::new(bucket(self.number)) };
            let request = FeedsRequest { feeds: vec![feed], until: until.clone(), options: NoOptions {} };
            let Some(page) = self.client.feeds(route, request).await?.pop().flatten() else { break };
            for before in page.befores {
                self.befores.note(before.cut, before.key, balance_in(&before.siblings));
            }
            page.changes.into_iter().for_each(|entry| set(&mut self.saved, entry.key, balance_in(&entry.siblings)));
            self.cursor = Some(page.cursor);
            if if until.is_some() { page.is_drained } else { page.is_caught_up } {
                return Ok(true);
            }
            self.pause(20).await;
        }
        Ok(false)
    }

    /// The feed of a single bucket has no marks.
    async fn read_alone(&mut self) -> Result<(), Error> {
        let Some(cursor) = self.cursor.clone() else { return Ok(()) };
        let watch = self.client.bucket_named(bucket(self.number)).watch().wait(Duration::ZERO);
        let page = watch.after(cursor.into()).page().await?;
        self.cursor = (!page.events.contains(&Event::Reset)).then(|| page.cursor.to_string());
        if !page.events.is_empty() {
            self.befores.forget();
        }
        self.apply(page.events);
        Ok(())
    }

    fn apply(&mut self, events: Vec<Event>) {
        for event in events {
            match event {
                Event::Change(entry) => set(&mut self.saved, entry.key().clone(), balance_in(entry.siblings())),
                Event::Reset => self.saved.clear(),
                _ => {}
            }
        }
    }

    async fn pause(&mut self, longest_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..=longest_ms))).await;
    }

    fn note(&self, text: &str) {
        self.bank.transcript.note("c1", format!("backup of {}: {text}", BUCKETS[self.number]));
    }
}

fn buckets() -> Vec<BucketName> {
    (0..BUCKETS.len()).map(bucket).collect()
}

fn balance_in(siblings: &[SiblingView]) -> Option<i64> {
    siblings.first().map(|sibling| number_in(&sibling.value))
}

fn set(balances: &mut Balances, key: Bytes, balance: Option<i64>) {
    match balance {
        Some(balance) => balances.insert(key, balance),
        None => balances.remove(&key),
    };
}
