//! Reads the records on a thread of its own, and hands them over in chunks. Waking a thread for each record would cost
//! more than reading the record.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::stream::{self, Stream, StreamExt as _};
use starling_import::{Record, Records};
use tokio::sync::mpsc;

use crate::output::Failure;

/// A chunk ends at either limit.
const CHUNK_RECORDS: usize = 512;
const CHUNK_BYTES: usize = 512 << 10;
/// Chunks that are read in advance. They hold enough records to refill the client's window at once.
const READ_AHEAD: usize = 12;

pub type Chunks = mpsc::Sender<Vec<Record>>;

/// Returns the sender for [`read`], and the records that it gets.
pub fn channel() -> (Chunks, impl Stream<Item = Record>) {
    let (sender, mut chunks) = mpsc::channel(READ_AHEAD);
    (sender, stream::poll_fn(move |cx| chunks.poll_recv(cx)).flat_map(stream::iter))
}

/// Reads the records whose numbers are wanted. Returns the number of all records, or none if it was stopped before the
/// end.
pub fn read(
    source: &mut Records,
    wants: impl Fn(u64) -> bool,
    chunks: &Chunks,
    stop: &AtomicBool,
) -> Result<Option<u64>, Failure> {
    let (mut chunk, mut bytes, mut number) = (Vec::new(), 0, 0);
    while !stop.load(Ordering::Relaxed) {
        let record = match source.next_record() {
            Ok(Some(record)) => record,
            end => {
                // The records before an error are imported too.
                drop(chunks.blocking_send(chunk));
                return Ok(end.map(|_| Some(number))?);
            }
        };
        number = record.number;
        if wants(number) {
            bytes += record.bytes();
            chunk.push(record);
        }
        if chunk.len() >= CHUNK_RECORDS || bytes >= CHUNK_BYTES {
            bytes = 0;
            if chunks.blocking_send(std::mem::replace(&mut chunk, Vec::with_capacity(CHUNK_RECORDS))).is_err() {
                break;
            }
        }
    }
    Ok(None)
}
