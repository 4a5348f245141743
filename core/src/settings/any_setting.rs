//! The list of all settings of a bucket. New settings are added here.

use std::str::FromStr;

use super::{InvalidSetting, Setting};

/// Any setting of a bucket.
///
/// Users of the released API match on [`Setting`] exhaustively, so that enum cannot grow. A new setting is a variant of
/// this enum instead. It is stored, merged and sent as text like the others, and
/// [`Settings::registers`](super::Settings::registers) returns that text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum AnySetting {
    /// A default for requests, or a limit.
    Basic(Setting),
    /// Whether nodes log the changes of the bucket for its [feed](crate::feed): `on` or `off`.
    Feed,
    /// The time through which the bucket's last backup is complete, in milliseconds since 1970. Backups set it, and reports do
    /// not list it.
    LastBackup,
    /// When a backup was last restored into the bucket, in milliseconds since 1970. Restores set it, and reports do not list it.
    Restored,
    /// Like [`AnySetting::LastBackup`], but only continuous backups set it, and only for tables.
    LastContinuousBackup,
}

/// Why a change of [`AnySetting`] was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SettingError {
    #[error(transparent)]
    Basic(#[from] InvalidSetting),
    #[error("feed={0} is neither on nor off")]
    Feed(String),
    #[error("last_backup={0} is not a number of milliseconds")]
    LastBackup(String),
    #[error("restored={0} is not a number of milliseconds")]
    Restored(String),
    #[error("last_continuous_backup={0} is not a number of milliseconds")]
    LastContinuousBackup(String),
}

impl AnySetting {
    /// The name of [`AnySetting::Feed`].
    pub const FEED: &str = "feed";
    /// The name of [`AnySetting::LastBackup`].
    pub const LAST_BACKUP: &str = "last_backup";
    /// The name of [`AnySetting::Restored`].
    pub const RESTORED: &str = "restored";
    /// The name of [`AnySetting::LastContinuousBackup`].
    pub const LAST_CONTINUOUS_BACKUP: &str = "last_continuous_backup";
    /// The name prefix of the marks that [`Settings::mark_overwriting`](super::Settings::mark_overwriting) sets.
    pub(super) const OVERWRITES_FOR: &str = "overwrites_for/";
    /// The settings in which backups record their times.
    pub const BACKUP_TIMES: [&str; 2] = [AnySetting::LAST_BACKUP, AnySetting::LAST_CONTINUOUS_BACKUP];

    /// Whether Starling keeps this setting for itself, so that reports leave it out.
    pub fn is_hidden(name: &str) -> bool {
        AnySetting::BACKUP_TIMES.contains(&name) || AnySetting::is_mark(name)
    }

    /// Whether the setting records a past event. It outlasts a drop of its bucket, and takes no room among the settings.
    pub fn is_mark(name: &str) -> bool {
        name == AnySetting::RESTORED || name.starts_with(AnySetting::OVERWRITES_FOR)
    }

    /// # Errors
    /// [`SettingError`] if the setting cannot have this value.
    pub fn check(self, text: &str) -> Result<(), SettingError> {
        match self {
            AnySetting::Basic(setting) => Ok(setting.check(text)?),
            AnySetting::Feed if matches!(text, "on" | "off") => Ok(()),
            AnySetting::Feed => Err(SettingError::Feed(text.to_owned())),
            AnySetting::LastBackup | AnySetting::LastContinuousBackup | AnySetting::Restored
                if text.parse::<u64>().is_ok() =>
            {
                Ok(())
            }
            AnySetting::LastBackup => Err(SettingError::LastBackup(text.to_owned())),
            AnySetting::LastContinuousBackup => Err(SettingError::LastContinuousBackup(text.to_owned())),
            AnySetting::Restored => Err(SettingError::Restored(text.to_owned())),
        }
    }
}

impl FromStr for AnySetting {
    type Err = SettingError;

    fn from_str(name: &str) -> Result<AnySetting, SettingError> {
        Ok(match name {
            AnySetting::FEED => AnySetting::Feed,
            AnySetting::LAST_BACKUP => AnySetting::LastBackup,
            AnySetting::LAST_CONTINUOUS_BACKUP => AnySetting::LastContinuousBackup,
            AnySetting::RESTORED => AnySetting::Restored,
            _ => AnySetting::Basic(name.parse()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_time_is_reported_under_the_name_of_its_setting() {
        for name in [AnySetting::LAST_BACKUP, AnySetting::LAST_CONTINUOUS_BACKUP, AnySetting::RESTORED] {
            let setting: AnySetting = name.parse().unwrap();
            assert_eq!(setting.check("7"), Ok(()));
            assert!(setting.check("noon").unwrap_err().to_string().starts_with(&format!("{name}=noon")));
        }
    }
}
