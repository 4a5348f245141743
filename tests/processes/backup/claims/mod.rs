//! A backup claims only what it holds, and a restore picks the right points.

mod clocks;
mod clusters;
mod partial;
mod rollback;
mod upkeep;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use starling_admin::units::parse_moment;
use starling_tests::{list, text};

use super::Target;
use super::follower::{Follower, last_point};

fn behind(point: &Value) -> Vec<&str> {
    list(&point["behind"]).iter().map(|behind| text(&behind["bucket"])).collect()
}

fn closed(point: &Value) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(parse_moment(text(&point["closed"])).unwrap().0)
}

fn manifests(target: &Target<'_>) -> Vec<PathBuf> {
    target.files().into_iter().filter(|file| file.extension().is_some_and(|end| end == "json")).collect()
}
