//! The result of `starling cluster apply`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::units::age;

use crate::output::{Page, Report};

/// The members after the command. Without `--only-leave`, they match the list and all data has moved.
#[derive(Serialize, JsonSchema)]
pub struct ApplyReport {
    /// The names of the members.
    pub members: Vec<String>,
    /// The version of the layout.
    pub version: u64,
    /// What this command has changed. Empty if the ring had these members already.
    pub changes: Vec<String>,
    /// The time that the command has taken.
    pub took_ms: u64,
}

impl Report for ApplyReport {
    fn show(&self, page: &mut Page) {
        page.prose(format!("the members of layout {} are {}", self.version, self.members.join(", ")));
        if self.changes.is_empty() {
            page.line("nothing had to change");
        } else {
            page.prose(format!("done after {}: {}", age(Duration::from_millis(self.took_ms)), self.changes.join(", ")));
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn report() -> ApplyReport {
        let members = ["n1", "n2", "n4"].map(String::from).into();
        ApplyReport { members, version: 2, changes: ["n4 joins", "n3 leaves"].map(String::from).into(), took_ms: 4100 }
    }
}
