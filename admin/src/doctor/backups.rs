//! The check `backups`: how old the last backup of each bucket is.

use std::time::Duration;

use starling_core::settings::Settings;
use starling_core::wall::WallTime;

use crate::doctor::Problem;
use crate::units::{age, plural};

/// A nightly backup may fail once without a warning. The alert `StarlingBackupOld` has the same value.
const MAX_AGE: Duration = Duration::from_secs(2 * 24 * 60 * 60);

/// One warning if there is no backup, or one for all overdue buckets, which names the bucket with the oldest backup.
pub fn overdue_backups(settings: Option<&Settings>, now: WallTime) -> Vec<Problem> {
    if settings.is_some_and(|settings| settings.backup_times().next().is_none()) {
        let advice = "replicas do not protect against a wrong delete: run `starling backup create` regularly";
        return vec![Problem::warning("no backup is recorded".to_owned(), advice)];
    }
    let times = settings.into_iter().flat_map(Settings::backup_times);
    let overdue: Vec<_> = times.filter(|(_, time)| time.until(now) > MAX_AGE).collect();
    let Some((bucket, time)) = overdue.iter().min_by_key(|(_, time)| *time) else { return Vec::new() };
    let others = match overdue.len() - 1 {
        0 => String::new(),
        count => format!(", and overdue for {}", plural(count, "other bucket")),
    };
    let of_type = bucket.explicit_type().map(|of| format!(" --type {of}")).unwrap_or_default();
    // A backup records the time 0 for a bucket that it has failed to save, or that still needs other workers.
    let finding = match time {
        WallTime(0) => "no backup is complete".to_owned(),
        time => format!("the last backup is {} old", age(time.until(now))),
    };
    vec![Problem::warning(
        format!("{finding} for bucket {}{others}", bucket.label()),
        format!(
            "run `starling backup create` on each worker, and find out why it has not succeeded; if a bucket needs no \
             more backups, `starling bucket set BUCKET{of_type} --feed off` ends this warning"
        ),
    )]
}

/// The finding if no backup is overdue.
pub fn last_backup(settings: Option<&Settings>, now: WallTime) -> String {
    let times: Vec<WallTime> = settings.into_iter().flat_map(Settings::backup_times).map(|(_, time)| time).collect();
    let Some(oldest) = times.iter().min() else { return "the node did not report the times of backups".to_owned() };
    format!("the last backup of {} is at most {} old", plural(times.len(), "bucket"), age(oldest.until(now)))
}

#[cfg(test)]
mod tests {
    use starling_core::ids::DirectoryId;
    use starling_core::settings::Changes;

    use super::*;
    use crate::bucket::BucketReport;
    use crate::doctor::Examination;
    use crate::doctor::examples::{NOW, diagnose, examination, healthy};
    use crate::examples::layout;
    use crate::names::Names;

    /// Takes the name of each bucket, the state of its feed, and the age of its backup in hours.
    fn settings(buckets: &[(&str, &str, u64)]) -> Settings {
        let mut settings = Settings::default();
        for &(bucket, feed, hours) in buckets {
            let time = NOW.before(Duration::from_secs(hours * 3600)).0.to_string();
            let changes =
                Changes::from([("feed".to_owned(), Some(feed.to_owned())), ("last_backup".to_owned(), Some(time))]);
            settings.apply(&bucket.parse().unwrap(), &changes, NOW, DirectoryId(1)).unwrap();
        }
        settings
    }

    #[test]
    fn a_backup_is_overdue_after_two_days_unless_the_feed_is_off_and_never_fails_the_doctor() {
        for (buckets, expected) in [
            (vec![], "warning: backups: no backup is recorded\nnext: "),
            (vec![("a", "on", 1), ("b", "on", 48)], "ok: backups: the last backup of 2 buckets is at most 2d 0h old\n"),
            (vec![("a", "on", 1), ("b", "off", 99)], "ok: backups: the last backup of 1 bucket is at most 1h 0m old\n"),
            (
                vec![("a", "on", 1), ("b", "on", 49)],
                "warning: backups: the last backup is 2d 1h old for bucket b\nnext: ",
            ),
            (vec![("a", "on", 49), ("b", "on", 72)], "3d 0h old for bucket b, and overdue for 1 other bucket\n"),
        ] {
            let report = diagnose(Examination { settings: Some(settings(&buckets)), ..examination(&healthy()) });
            assert!(report.healthy && report.text().contains(expected), "{}", report.text());
        }
    }

    #[test]
    fn a_time_from_a_fast_clock_counts_from_when_it_was_recorded() {
        let mut settings = Settings::default();
        let time = Some(NOW.after(MAX_AGE).0.to_string());
        let changes = Changes::from([("feed".to_owned(), Some("on".to_owned())), ("last_backup".to_owned(), time)]);
        settings.apply(&"a".parse().unwrap(), &changes, NOW.before(2 * MAX_AGE), DirectoryId(1)).unwrap();
        assert_eq!(overdue_backups(Some(&settings), NOW).len(), 1);
    }

    #[test]
    fn the_time_of_a_backup_is_not_listed_among_the_settings() {
        let (settings, bucket) = (settings(&[("a", "on", 1)]), "a".parse().unwrap());
        let report = BucketReport::new(&layout(), &bucket, settings.registers(&bucket), &Names::of_layout(&layout()));
        assert_eq!(Vec::from_iter(report.settings.into_iter().map(|shown| shown.setting)), ["feed"]);
    }
}
