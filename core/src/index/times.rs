//! Recognises a time in a query that has another form than the indexed times. Times are text, so `10:00:00Z` sorts after
//! `10:00:00.000000Z`, which is the form that a typed import writes.

use std::ops::Bound;

use super::{Scalar, TermRange};
use crate::key_parts::time::{Reading, is_time, read_time};

/// The query is refused if the first term of `evidence` [shows](TimeDoubt::is_shown_by) the mistake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeDoubt {
    pub evidence: TermRange,
    field: usize,
}

impl TimeDoubt {
    pub fn is_shown_by(&self, term: &[Scalar]) -> bool {
        matches!(term.get(self.field), Some(Scalar::Text(text)) if is_time(text))
    }
}

impl TermRange {
    /// `first` is the first term that the query has found. If that term has a time in another form than a typed import
    /// writes, there are no doubts.
    pub fn time_doubts(&self, first: Option<&[Scalar]>) -> Vec<TimeDoubt> {
        let field = self.equal.len();
        let of_equal = (0..field).filter_map(|at| self.terms_with_meant_time(at).map(|evidence| (evidence, at)));
        let bounds = [self.from.as_ref().map_or(Bound::Unbounded, Bound::Excluded), self.to.as_ref()];
        let of_bounds = bounds.into_iter().filter_map(|bound| Some((self.misplaced_terms(bound)?, field)));
        let all = of_equal.chain(of_bounds).map(|(evidence, field)| TimeDoubt { evidence, field });
        all.filter(|doubt| first.is_none_or(|first| doubt.is_shown_by(first))).collect()
    }

    fn terms_with_meant_time(&self, field: usize) -> Option<TermRange> {
        let Scalar::Text(written) = &self.equal[field] else { return None };
        let Reading::InUtc(meant) = read_time(written).filter(|_| !is_time(written))? else { return None };
        Some(TermRange { equal: [&self.equal[..field], &[meant.into()]].concat(), ..TermRange::default() })
    }

    /// The terms that may be on the wrong side of a bound. An inclusive lower bound splits the terms as an exclusive upper
    /// bound does.
    fn misplaced_terms(&self, bound: Bound<&Scalar>) -> Option<TermRange> {
        let (Bound::Included(Scalar::Text(written)) | Bound::Excluded(Scalar::Text(written))) = bound else {
            return None;
        };
        let terms = TermRange { equal: self.equal.clone(), ..TermRange::default() };
        let Reading::InUtc(meant) = read_time(written)? else {
            return Some(TermRange { prefix: Some(written[..2].to_owned()), ..terms });
        };
        let split = |text: &str| format!("{text}{}", if matches!(bound, Bound::Included(_)) { "\0" } else { "" });
        let mut splits = [split(written), split(&meant)];
        splits.sort();
        let [from, to] = splits;
        let is_same_split = from == to || (matches!(bound, Bound::Excluded(_)) && meant.starts_with(written));
        (!is_same_split).then(|| TermRange { from: Some(from.into()), to: Bound::Excluded(to.into()), ..terms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIDNIGHT: &str = "2026-11-30T00:00:00.000000Z";

    /// Judges a query as a node does, on an index whose only term is `stored`.
    fn is_refused(stored: &str, query: &TermRange) -> bool {
        let term = [Scalar::from(stored)];
        let finds = |range: &TermRange| {
            let text = |scalar: &Scalar| if let Scalar::Text(text) = scalar { text.clone() } else { String::new() };
            let from = range.from.as_ref().map_or(Bound::Unbounded, |from| Bound::Included(text(from)));
            range.equal.iter().all(|value| *value == term[0])
                && std::ops::RangeBounds::contains(&(from, range.to.as_ref().map(text)), &stored.to_owned())
        };
        let doubts = query.time_doubts(finds(query).then_some(&term));
        doubts.iter().any(|doubt| finds(&doubt.evidence) && doubt.is_shown_by(&term))
    }

    #[test]
    fn a_time_in_another_form_is_refused_only_if_it_finds_other_terms() {
        let equal = |time: &str| TermRange { equal: vec![time.into()], ..TermRange::default() };
        let from = |time: &str| TermRange { from: Some(time.into()), ..TermRange::default() };
        let to = |time: &str| TermRange { to: Bound::Excluded(time.into()), ..TermRange::default() };
        let through = |time: &str| TermRange { to: Bound::Included(time.into()), ..TermRange::default() };
        for query in [
            equal("2026-11-30T00:00:00+00:00"),
            from("2026-11-30T00:00:00Z"),
            from("2026-11-30T00:00:00.000Z"),
            to("2026-11-30T00:00:00Z"),
            through("2026-11-30T00:00:00"),
            from("2026-11-30T01:00:00+02:00"),
        ] {
            assert!(is_refused(MIDNIGHT, &query), "{query:?}");
            assert!(!is_refused("2026-11-30T00:00:00Z", &query), "{query:?}");
        }
        for query in [
            equal(MIDNIGHT),
            from("2026-11-30"),
            from("2026-11-30T00:00"),
            from("2026-11-29T00:00:00Z"),
            through("2026-11-30T00:00:00Z"),
        ] {
            assert!(!is_refused(MIDNIGHT, &query), "{query:?}");
        }
    }
}
