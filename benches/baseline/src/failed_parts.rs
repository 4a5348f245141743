//! Lets a scenario continue without a trial or a peer that has failed. The page names that part, and the run fails.

use std::cell::RefCell;

#[derive(Default)]
pub struct FailedParts(RefCell<Vec<String>>);

impl FailedParts {
    /// Returns the result of a part, or records its failure.
    pub fn check<T>(&self, part: &str, result: anyhow::Result<T>) -> Option<T> {
        if let Err(error) = &result {
            eprintln!("{part} has failed: {error:#}");
            self.0.borrow_mut().push(part.to_owned());
        }
        result.ok()
    }

    /// A sentence for the page, if any part has failed.
    pub fn note(&self) -> Option<String> {
        let parts = self.0.borrow();
        (!parts.is_empty()).then(|| format!("These parts failed in this run: {}.", parts.join("; ")))
    }
}
