//! Text that must not appear in logs or errors.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A password, a token, or the hash of a password. It has no `Display`, and `Debug` leaves the content out.
///
/// Comparisons do not take constant time, so never check a credential with `==`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(text.into())
    }

    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}
