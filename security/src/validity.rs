//! When a certificate is valid, and how urgent its renewal is.
//!
//! Urgency depends on the fraction of the lifetime that is left. cert-manager and step-ca renew with a third left, so
//! their certificates are never overdue, whether they last a day or three months.

use std::time::Duration;

use starling_core::wall::WallTime;
use starling_proto::conditions::EXPIRY_WARNING;

/// Renewal is overdue in the last quarter of the lifetime, but at most [`EXPIRY_WARNING`] before the expiry.
const OVERDUE_DIVISOR: u32 = 4;
/// Renewal is urgent in the last tenth of the lifetime, but at most [`MAX_URGENT`] before the expiry.
const URGENT_DIVISOR: u32 = 10;
const MAX_URGENT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The `notBefore` and `notAfter` of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub starts: WallTime,
    pub expires: WallTime,
}

/// Where a certificate is in its lifetime. Later variants are worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    Fresh,
    Overdue,
    Urgent,
    NotYetValid,
    Expired,
}

impl Validity {
    pub fn urgency(self, now: WallTime) -> Urgency {
        let (lifetime, left) = (self.starts.until(self.expires), now.until(self.expires));
        if now > self.expires {
            Urgency::Expired
        } else if now < self.starts {
            Urgency::NotYetValid
        } else if left <= (lifetime / URGENT_DIVISOR).min(MAX_URGENT) {
            Urgency::Urgent
        } else if left <= (lifetime / OVERDUE_DIVISOR).min(EXPIRY_WARNING) {
            Urgency::Overdue
        } else {
            Urgency::Fresh
        }
    }

    /// Whether a new certificate should have replaced this one by now.
    pub fn is_renewal_due(self, now: WallTime) -> bool {
        matches!(self.urgency(now), Urgency::Overdue | Urgency::Urgent | Urgency::Expired)
    }
}

#[cfg(test)]
mod tests {
    use super::Urgency::{Expired, Fresh, NotYetValid, Overdue, Urgent};
    use super::*;

    const HOUR: u64 = 60 * 60 * 1000;
    const DAY: u64 = 24 * HOUR;

    fn with_left<const N: usize>(lifetime: u64, left: [u64; N]) -> [Urgency; N] {
        let validity = Validity { starts: WallTime(DAY), expires: WallTime(DAY + lifetime) };
        left.map(|left| validity.urgency(WallTime(DAY + lifetime - left)))
    }

    #[test]
    fn a_certificate_that_is_renewed_with_a_third_left_is_never_overdue() {
        assert_eq!(with_left(DAY, [DAY, 8 * HOUR, 6 * HOUR, 2 * HOUR]), [Fresh, Fresh, Overdue, Urgent]);
        assert_eq!(with_left(90 * DAY, [30 * DAY, 23 * DAY, 22 * DAY, 7 * DAY]), [Fresh, Fresh, Overdue, Urgent]);
    }

    #[test]
    fn a_long_lifetime_does_not_warn_for_years() {
        assert_eq!(with_left(3650 * DAY, [31 * DAY, 30 * DAY, 8 * DAY, 7 * DAY]), [Fresh, Overdue, Overdue, Urgent]);
    }

    #[test]
    fn a_certificate_is_invalid_on_both_sides_of_its_lifetime() {
        let validity = Validity { starts: WallTime(10), expires: WallTime(20) };
        let at = |time| (validity.urgency(WallTime(time)), validity.is_renewal_due(WallTime(time)));
        assert_eq!([9, 10, 20, 21].map(at), [(NotYetValid, false), (Fresh, false), (Urgent, true), (Expired, true)]);
    }
}
