//! A module for each command. The output of the commands is in `report/`.

pub mod access;
pub mod backup;
pub mod bench;
pub mod bucket;
pub mod buckets;
pub mod certs;
pub mod chaos;
pub mod cluster;
pub mod delete;
pub mod delete_all;
pub mod doctor;
pub mod export;
pub mod get;
pub mod import;
pub mod keys;
pub mod local;
pub mod locate;
pub mod node;
pub mod put;
mod refresh;
pub mod repair;
pub mod report;
pub mod tombstones;
mod top;
mod trace;
pub mod watch;
