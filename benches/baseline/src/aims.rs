//! Ratios within one run, each beside its aim.

use serde::Serialize;

use crate::report::{markdown, number};

#[derive(Debug, Serialize)]
pub struct Aim {
    measure: String,
    measured: f64,
    /// What `measured` is divided by.
    reference: f64,
    bound: Bound,
}

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

impl Aim {
    pub fn new(measure: impl Into<String>, measured: f64, reference: f64, bound: Bound) -> Aim {
        Aim { measure: measure.into(), measured, reference, bound }
    }

    fn row(&self) -> Vec<String> {
        let ratio = self.measured / self.reference;
        let (aim, holds) = match self.bound {
            Bound::AtLeast(least) => (format!("≥ {least}"), ratio >= least),
            Bound::AtMost(most) => (format!("≤ {most}"), ratio <= most),
        };
        // A zero means that the run was too short to measure anything.
        let is_met = holds && self.measured > 0.0 && self.reference > 0.0;
        let verdict = if is_met { "met" } else { "**missed**" };
        vec![
            self.measure.clone(),
            number(self.measured),
            number(self.reference),
            number(ratio),
            aim,
            verdict.to_owned(),
        ]
    }
}

pub fn table(aims: &[Aim]) -> String {
    let titles = ["measure", "measured", "beside", "ratio", "aim", ""].map(str::to_owned).to_vec();
    markdown(&[titles].into_iter().chain(aims.iter().map(Aim::row)).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_aim_is_met_only_by_a_measured_ratio_within_its_bound() {
        let verdict = |measured, reference, bound| Aim::new("", measured, reference, bound).row()[3..].join(" ");
        assert_eq!(verdict(1.0, 4.0, Bound::AtLeast(0.25)), "0.25 ≥ 0.25 met");
        assert_eq!(verdict(1.0, 5.0, Bound::AtLeast(0.25)), "0.20 ≥ 0.25 **missed**");
        assert_eq!(verdict(4.0, 2.0, Bound::AtMost(2.0)), "2.00 ≤ 2 met");
        assert_eq!(verdict(5.0, 2.0, Bound::AtMost(2.0)), "2.50 ≤ 2 **missed**");
        assert_eq!(verdict(0.0, 2.0, Bound::AtMost(2.0)), "0.00 ≤ 2 **missed**");
        assert!(verdict(1.0, 0.0, Bound::AtLeast(1.0)).ends_with("**missed**"));
    }
}
