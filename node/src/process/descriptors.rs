//! File descriptors: raises the process's limit to what the node may need, before anything is opened. Otherwise the
//! store could fail to open a file in the middle of its work.

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use starling_storage::RocksOptions;

use crate::config::Config;
use crate::server::{MAX_CONTROL_CONNECTIONS, MAX_HANDSHAKES};

/// The file descriptors that the store gets before clients: SST files, plus WALs, locks and directories.
const OF_STORE: usize = RocksOptions::MIN_OPEN_FILES + 128;
/// File descriptors for the peers of a medium-sized cluster, the runtime, and a minimum of HTTP clients.
const OF_PEERS: usize = 256;
/// The minimum number of client connections. A node that cannot accept this many refuses to start.
const MIN_CONNECTIONS: usize = 16;

/// The node reports a shortage when this percentage of the limit is in use.
const SHORTAGE_PERCENT: u64 = 90;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this process may have {limit} files and connections open at once, and needs {needed}: raise the limit with \
     `ulimit -n`, LimitNOFILE= of its systemd unit, or `--ulimit nofile=` of its container"
)]
pub struct TooFew {
    pub limit: usize,
    pub needed: usize,
}

/// Raises the limit as far as necessary and allowed. If the limit is still too low, the node accepts fewer clients.
/// Returns how many SST files the store may keep open.
///
/// # Errors
/// [`TooFew`] if not even the minimum is possible.
pub fn provide(config: &mut Config) -> Result<usize, TooFew> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let for_http = config.http.as_ref().map_or(0, |http| http.max_connections);
    let needed = besides_clients() + config.max_connections + for_http;
    let wanted = needed + config.memory.open_files.saturating_sub(RocksOptions::MIN_OPEN_FILES);
    let soft = current.map_or(usize::MAX, |current| usize::try_from(current).unwrap_or(usize::MAX));
    let hard = maximum.map_or(usize::MAX, |maximum| usize::try_from(maximum).unwrap_or(usize::MAX));
    let raised = Rlimit { current: Some(wanted.min(hard) as u64), maximum };
    let limit = if soft < wanted && setrlimit(Resource::Nofile, raised).is_ok() { wanted.min(hard) } else { soft };
    let connections = connections_within(limit, config.max_connections)?;
    if connections < config.max_connections {
        tracing::warn!(
            limit,
            wanted = needed,
            connections,
            "the limit of open files is low: fewer clients are accepted"
        );
        config.accepted_connections = connections;
    }
    let connections = (limit - besides_clients() - connections).max(MIN_CONNECTIONS);
    if let Some(http) = config.http.as_mut().filter(|http| connections < http.max_connections) {
        tracing::warn!(
            limit,
            wanted = needed,
            connections,
            "the limit of open files is low: fewer HTTP clients are accepted"
        );
        http.max_connections = connections;
    }
    Ok(open_files(limit.saturating_sub(needed), config.memory.open_files))
}

/// Describes the shortage if nearly all descriptors are in use. Reads the limit again, because it may have been lowered
/// since the start.
pub fn shortage() -> Option<String> {
    let limit = getrlimit(Resource::Nofile).current?;
    let open = match std::fs::read_dir("/dev/fd") {
        Ok(descriptors) => descriptors.count() as u64,
        Err(error) if Errno::from_io_error(&error) == Some(Errno::MFILE) => limit,
        Err(_) => return None,
    };
    (open * 100 >= limit.saturating_mul(SHORTAGE_PERCENT))
        .then(|| format!("it has {open} files and connections open, and its limit is {limit}"))
}

fn besides_clients() -> usize {
    OF_STORE + OF_PEERS + MAX_HANDSHAKES + MAX_CONTROL_CONNECTIONS
}

/// The store gets the descriptors that clients leave, as far as its memory allows.
fn open_files(spare: usize, wanted: usize) -> usize {
    RocksOptions::MIN_OPEN_FILES.saturating_add(spare).min(wanted)
}

fn connections_within(limit: usize, wanted: usize) -> Result<usize, TooFew> {
    let left = limit.saturating_sub(besides_clients());
    if left < MIN_CONNECTIONS.min(wanted) {
        return Err(TooFew { limit, needed: besides_clients() + MIN_CONNECTIONS });
    }
    Ok(left.min(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_and_peers_have_their_descriptors_before_clients() {
        let spare = besides_clients();
        assert_eq!(connections_within(spare + 5_000, 1_024), Ok(1_024));
        assert_eq!(connections_within(spare + 100, 1_024), Ok(100));
        assert_eq!(connections_within(spare + 4, 4), Ok(4), "no more were asked for");
        let too_few = TooFew { limit: 1_024, needed: spare + MIN_CONNECTIONS };
        assert_eq!(connections_within(1_024, 1_024), Err(too_few));
        assert!(too_few.to_string().contains("may have 1024 files and connections open at once, and needs 1232"));
    }

    #[test]
    fn the_store_keeps_more_files_open_with_the_descriptors_that_are_left() {
        assert_eq!([0, 1_000, usize::MAX].map(|spare| open_files(spare, 2_048)), [512, 1_512, 2_048]);
    }
}
