//! Leaves keys out of a question if the receiver lacks their bucket type. One such key would fail the whole call.

use starling_core::name::BucketName;
use starling_core::region::Holding;

use super::Version;

/// For each version of a question, whether it was left out.
pub(super) struct Withheld(Vec<bool>);

impl Withheld {
    /// Keeps only the versions whose bucket the receiver can decode.
    pub fn remove_from(versions: &mut Vec<Version>, can_decode: impl Fn(&BucketName) -> bool) -> Withheld {
        let mut withheld = Vec::with_capacity(versions.len());
        versions.retain(|(key, _)| {
            let is_kept = can_decode(key.bucket());
            withheld.push(!is_kept);
            is_kept
        });
        Withheld(withheld)
    }

    /// The answers to the original question, up to the first missing answer. A withheld version gets [`Holding::Other`], so
    /// it does not count as delivered, and its tombstone stays.
    pub fn complete(self, answers: Vec<Holding>) -> Vec<Holding> {
        let mut answers = answers.into_iter();
        self.0
            .into_iter()
            .map_while(|is_withheld| if is_withheld { Some(Holding::Other) } else { answers.next() })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use starling_core::clock::Clock;
    use starling_core::name::ObjectKey;

    use super::*;

    #[test]
    fn answers_keep_their_positions_around_withheld_keys() {
        let version =
            |bucket: &str| (ObjectKey::new(bucket.parse::<BucketName>().unwrap(), "k").unwrap(), Clock::default());
        let mut versions = ["new", "old", "new", "old", "new"].map(version).to_vec();
        let withheld = Withheld::remove_from(&mut versions, |bucket| bucket.as_str() == "old");
        assert_eq!(versions, ["old", "old"].map(version));
        assert_eq!(withheld.complete(vec![Holding::Covers]), [Holding::Other, Holding::Covers, Holding::Other]);
    }
}
