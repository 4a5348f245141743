//! The last steps of a run with transactions: all keys must work again, and the nodes must finish a commit whose
//! coordinator has crashed.

use std::time::Duration;

use rand::RngExt as _;
use starling_checker::Session;
use starling_checker::transactions::{Action, Effect, TransactionHistory};
use starling_core::name::ObjectKey;
use starling_core::replica::DiskRoom;
use starling_core::strict::Register;
use starling_recorder::TransactionCall;

use super::indexes::connect;
use super::{Simulation, lock};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::kernel::rng::rng_for;
use crate::names;
use crate::witness::Invariant;
use crate::workload::{self, PageReader, TRANSACTION_TIMEOUT};

/// The network of some runs loses packets even without a fault.
const ATTEMPTS: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const OPERATOR: Session = Session(0);

/// A run counts at most one of these two excuses.
const SOME_KEYS_LOST: Excuse = Excuse(
    "order of transactions after a lost state: checked only on the unaffected keys",
    Ceiling { percent: 20, times: 1 },
);
const ALL_KEYS_LOST: Excuse = Excuse(
    "order of transactions after a lost state: not checked, all keys are affected",
    Ceiling { percent: 20, times: 1 },
);
const STARTING: Excuse =
    Excuse("failed range or scan of an abandoned commit: a primary is starting", Ceiling { percent: 20, times: 10 });

impl Simulation {
    /// Finds an intent, an open commit or a mark on a primary. Other copies have to be handed off anyway.
    pub(super) fn unfinished_transaction(&self) -> Option<String> {
        let witness = lock(&self.witness);
        self.present_nodes().find_map(|index| {
            witness.disk(HostId(index)).records().find_map(|record| {
                let obstacles = Register::obstacles_of(&record.object).expect("nodes write valid records");
                let mark = Register::names_cut(&record.object).then(|| "the mark of a cut".to_owned());
                let left = obstacles.first().map(names::obstacle).or(mark);
                let left = left.filter(|_| witness.primaries(&record.place.key).contains(&index))?;
                Some(format!("n{} still holds {} with {left}", index + 1, names::key(&record.place.key)))
            })
        })
    }

    pub(super) fn use_transaction_keys(&mut self) -> Option<String> {
        let keys = self.scenario.transaction_keys();
        let (write, read) = (self.put_all(&keys), TransactionCall::Snapshot(keys));
        self.insist_on("reads all strict keys", read.clone())
            .or_else(|| self.insist_on("writes all strict keys", write))
            .or_else(|| self.insist_on("reads all strict keys again", read))
    }

    /// Creates two keys, and kills the coordinator when its answer arrives. The keys share a partition, so that node is
    /// also their proposer, and usually dies before it has resolved the intent. No request writes the keys again.
    pub(super) fn abandon_commit(&mut self) -> Option<String> {
        if !workload::has_transactions() {
            return None;
        }
        let mut rng = rng_for(self.scenario.seed, "abandoned commit");
        let keys = workload::neighbours(&self.scenario.strict_keys()[0])[..2].to_vec();
        let write = self.put_all(&keys);
        if let Some(failure) = self.insist_on("creates two keys", write) {
            return Some(failure);
        }
        let coordinator = lock(&self.witness).primaries(&keys[0])[0];
        self.crash_after_commit(coordinator, rng.random_bool(0.6));
        self.read_pages_of(&keys, rng.random_bool(0.5))
            .or_else(|| self.wait_for_sweeper())
            .or_else(|| self.insist_on("reads the two keys", TransactionCall::Snapshot(keys)))
    }

    /// Judges all keys until a state may be lost. The keys that no loss can affect are judged until the end.
    pub(super) fn check_serializability(&self) {
        if !workload::has_transactions() {
            return;
        }
        let (history, keys) = (self.strict_log.transactions.history(), self.scenario.transaction_keys());
        let excused_from = lock(&self.witness).first_loss(&keys).map(|since| since.0);
        if excused_from.is_some() {
            let affected = lock(&self.witness).affected_by_losses(&keys);
            let excuse = if affected.len() == keys.len() { ALL_KEYS_LOST } else { SOME_KEYS_LOST };
            excuse.count();
            self.check_order(&history.without_keys(&affected));
        }
        self.check_order(&TransactionHistory { excused_from, ..history });
    }

    fn check_order(&self, history: &TransactionHistory) {
        let mut witness = lock(&self.witness);
        match history.check() {
            Ok(answers) => *witness.check_counts.entry(Invariant::Serializable).or_default() += answers as u64,
            Err(wrong) => {
                witness.count_check(Invariant::Serializable);
                witness.report_violation(Invariant::Serializable, format!("{wrong}\n{}", wrong.timeline));
            }
        }
    }

    fn crash_after_commit(&mut self, coordinator: usize, fills_disks: bool) {
        self.transcript.note("fault", format!("kill -9 after a commit: n{}", coordinator + 1));
        self.injected.push("kill -9 after a commit");
        self.take_down(coordinator, true, 1.0);
        self.bring_up(coordinator);
        if fills_disks {
            self.transcript.note("fault", "all other disks are full");
            self.injected.push("full disks after a commit");
            for server in self.servers.iter().filter(|server| server.host.0 != coordinator) {
                server.disk.set_room(DiskRoom::ForDeletes);
            }
        }
    }

    /// A scan resolves the intent, and leaves only the open commit to the sweeper. The reads may fail, because a primary
    /// is starting.
    fn read_pages_of(&mut self, created: &[ObjectKey], scans: bool) -> Option<String> {
        let (seeds, recorder) = (self.scenario.seed_addresses(), self.strict_log.transactions.clone());
        let keys = [created, self.scenario.strict_keys()].concat();
        self.run_operator("reads pages with the two keys", |network| async move {
            let client = connect(network, seeds).await?;
            let reader = PageReader { client: &client, recorder: &recorder, session: OPERATOR, keys: &keys };
            if workload::is_ordered() {
                STARTING.count_if(reader.range_from(&keys[0]).await.is_err());
            }
            if workload::has_indexes() {
                reader.query().await;
            }
            if scans {
                STARTING.count_if(reader.scan_around(&keys[0]).await.is_err());
            }
            Ok(())
        })
    }

    /// The disks get room again only after the transaction is finished (R51).
    fn wait_for_sweeper(&mut self) -> Option<String> {
        lock(&self.witness).count_check(Invariant::TransactionsFinished);
        if let Some(unfinished) = self.wait_until_none(Simulation::unfinished_transaction) {
            lock(&self.witness).report_violation(Invariant::TransactionsFinished, unfinished);
        }
        self.apply_conditions();
        self.wait_until_none(Simulation::divergence)
    }

    /// The values differ from all earlier values.
    fn put_all(&self, keys: &[ObjectKey]) -> TransactionCall {
        let actions =
            keys.iter().zip(self.now.0.cast_signed()..).map(|(key, value)| Action::new(key, Effect::Put(value)));
        TransactionCall::Transact { actions: actions.collect(), name: None }
    }

    /// Returns in the tick in which the answer arrives.
    fn insist_on(&mut self, what: &str, call: TransactionCall) -> Option<String> {
        let (seeds, recorder) = (self.scenario.seed_addresses(), self.strict_log.transactions.clone());
        self.run_operator(what, |network| async move {
            let (client, mut failure) = (connect(network, seeds).await?, String::new());
            for _ in 0..ATTEMPTS {
                let step = recorder.perform(OPERATOR, &client, &call, TRANSACTION_TIMEOUT).await;
                let Some(error) = step.error else { return Ok(()) };
                failure = error.to_string();
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(format!("the keys of transactions are not available, although all faults are healed: {failure}"))
        })
    }
}
