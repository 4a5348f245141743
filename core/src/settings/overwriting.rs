//! Records which of the two buckets that share a sibling mode have asked for last-write-wins. A bucket that has not
//! asked would lose concurrent writes that its writers expect as siblings. So that bucket refuses values while it has
//! that mode.
//!
//! The record is a *mark* among the registers of the plain bucket: `overwrites_for/` and then a type, or `both`. The
//! latest mark wins. A mark has no text, so release 5 treats it as a cleared setting. That release passes the mark on,
//! and neither backs it up nor tries to clear it.

use std::time::Duration;

use super::{AnySetting, InvalidSetting, Register, Settings, Version};
use crate::ids::DirectoryId;
use crate::name::{BucketName, BucketType};
use crate::wall::WallTime;

const BOTH: &str = "both";

/// Which of the buckets that share the sibling mode are meant to overwrite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Types {
    Named,
    Both,
}

impl Settings {
    /// Whether only the namesake of this bucket has asked for last-write-wins.
    pub fn forbids_overwriting(&self, bucket: &BucketName) -> bool {
        let asking = self.latest_mark(bucket).and_then(|(_, asking)| asking.parse::<BucketType>().ok());
        asking.is_some_and(|asking| asking != bucket.bucket_type())
    }

    /// Records that this bucket, or also its namesake, has asked for last-write-wins.
    ///
    /// # Errors
    /// [`InvalidSetting::TooManyRemembered`].
    pub fn mark_overwriting(
        &mut self,
        bucket: &BucketName,
        types: Types,
        now: WallTime,
        by: DirectoryId,
    ) -> Result<(), InvalidSetting> {
        let owner = bucket.rules_owner().into_owned();
        self.check_room(&owner, false)?;
        let asking = match types {
            Types::Named => bucket.bucket_type().to_string(),
            Types::Both => BOTH.to_owned(),
        };
        let known = self.latest_mark(bucket).map(|(version, _)| version.at);
        let at = known.map_or(now, |known| now.max(known.after(Duration::from_millis(1))));
        let register = Register { version: Version { at, by }, text: None };
        self.0.entry(owner).or_default().insert([AnySetting::OVERWRITES_FOR, &asking].concat(), register);
        Ok(())
    }

    fn latest_mark(&self, bucket: &BucketName) -> Option<(Version, &str)> {
        let registers = self.0.get(&*bucket.rules_owner())?.iter();
        let marks = registers
            .filter_map(|(name, register)| Some((register.version, name.strip_prefix(AnySetting::OVERWRITES_FOR)?)));
        marks.max()
    }
}
