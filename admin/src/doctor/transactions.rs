//! The check `transactions`, which appears only if many transactions conflict.

use crate::doctor::probe::{NodeProbe, answers};
use crate::doctor::{Finding, Verdict};
use crate::units::{count, plural};

/// Fewer conflicts are not reported, because a single dead coordinator could have caused them.
const MIN_CONFLICTS: u64 = 1000;

/// The verdict is `ok`, because conflicts only cost time, and the counters may show contention that has ended. A node
/// reports stuck transactions as a problem of its own.
pub fn frequent_conflicts(probes: &[NodeProbe]) -> Option<Finding> {
    let sum = |name: &str| answers(probes).filter_map(|stats| stats.status.counters.get(name)).sum::<u64>();
    let (conflicts, ended) = (sum("transaction_conflicts"), sum("transactions_committed") + sum("transactions_failed"));
    (conflicts >= MIN_CONFLICTS.max(ended / 2)).then(|| Finding {
        check: "transactions",
        verdict: Verdict::Ok,
        finding: format!("{} conflicts in {} since the nodes started", count(conflicts), plural(ended, "transaction")),
        advice: Some(
            "transactions on the same key wait for each other: if they are slow, split the keys that most of them use"
                .to_owned(),
        ),
    })
}

#[cfg(test)]
mod tests {
    use crate::doctor::examples::{examine, healthy};

    #[test]
    fn conflicts_are_mentioned_if_both_their_number_and_their_share_are_high() {
        let text = |conflicts: u64, committed: u64| {
            let mut probes = healthy();
            probes[0].answer.as_mut().unwrap().status.counters.insert("transaction_conflicts".to_owned(), conflicts);
            probes[1].answer.as_mut().unwrap().status.counters.insert("transactions_committed".to_owned(), committed);
            examine(&probes).text()
        };
        assert!(text(1000, 2000).contains("ok: transactions: 1,000 conflicts in 2,000 transactions since"));
        assert!(!text(999, 10).contains("transactions") && !text(1000, 3000).contains("transactions"));
    }
}
