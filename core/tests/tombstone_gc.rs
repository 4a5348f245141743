//! Tombstone GC removes deletes and expired values for good, and no deleted value comes back.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use crate::support::cases;
use crate::support::gc_model::scenarios;
use proptest::prelude::*;

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn deleted_values_never_come_back(scenario in scenarios()) {
        scenario.run().map_err(TestCaseError::fail)?;
    }
}

proptest! {
    #![proptest_config(cases(1000))]

    #[test]
    fn skipping_the_mark_neither_loses_nor_revives_a_value(scenario in scenarios()) {
        scenario.run_ordered().map_err(TestCaseError::fail)?;
    }
}
