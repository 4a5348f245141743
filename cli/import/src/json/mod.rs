//! JSON files: either one object on each line, or arrays and multi-line objects, which `objects.rs` splits.

pub mod dynamodb;
mod field;
mod mistakes;
pub mod objects;
pub mod selection;

use std::io::{self, BufRead, Read};

use bytesize::ByteSize;

/// Bounds the memory of one record. A longer line is skipped, and listed as malformed.
const MAX_LINE_BYTES: usize = 16 << 20;

/// The number of a record's first line, and the record's text or the reason why it was skipped.
pub type Line = (u64, Result<Vec<u8>, String>);

/// The next line that is not blank. A line that is too long is skipped.
pub fn next_line(text: &mut impl BufRead, line: &mut u64) -> io::Result<Option<Line>> {
    loop {
        let mut read = Vec::new();
        if text.by_ref().take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut read)? == 0 {
            return Ok(None);
        }
        *line += 1;
        if read.len() > MAX_LINE_BYTES && !read.ends_with(b"\n") {
            text.skip_until(b'\n')?;
            return Ok(Some((*line, Err(too_long()))));
        }
        read.truncate(read.trim_ascii_end().len());
        read.drain(..read.len() - read.trim_ascii_start().len());
        if !read.is_empty() {
            return Ok(Some((*line, Ok(read))));
        }
    }
}

fn too_long() -> String {
    format!("longer than {}", ByteSize(MAX_LINE_BYTES as u64))
}
