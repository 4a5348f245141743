//! The flags and the output that `range` and `query` share. Their results can be larger than memory, so even the line of
//! JSON is printed page by page.

use clap::Args;
use serde::Serialize;
use starling_client::range::Cursor;

use crate::args::parse_limit;
use crate::output::{Failure, Out, Report, json_line};
use crate::report::range::json_around_entries;

#[derive(Debug, Args)]
pub struct Paging {
    /// Read in descending order; --from is still the lower bound
    #[arg(long)]
    pub reverse: bool,
    /// The maximum number of results [default: all]
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    pub limit: Option<usize>,
    /// Continue where an earlier command with the same options has stopped
    #[arg(long, allow_hyphen_values = true)]
    pub cursor: Option<Cursor>,
    /// Print only the keys
    #[arg(long)]
    pub keys: bool,
    /// Print only the number of results
    #[arg(long, conflicts_with = "keys")]
    pub count: bool,
}

/// `report` holds no entries itself. `printed` is the number of entries on the earlier pages.
pub fn print_entries(
    entries: &[impl Report + Serialize],
    report: &impl Serialize,
    printed: u64,
    out: &Out,
) -> Result<(), Failure> {
    if !out.is_json() || entries.is_empty() {
        return out.print_all(entries);
    }
    let before = if printed == 0 { json_around_entries(report).0 } else { ",".to_owned() };
    let items: Vec<String> = entries.iter().map(json_line).collect();
    out.raw(format!("{before}{}", items.join(",")).as_bytes())
}

pub fn print_end(report: &(impl Report + Serialize), printed: u64, out: &Out) -> Result<(), Failure> {
    match printed {
        _ if !out.is_json() => Ok(()),
        0 => out.print(report),
        _ => out.raw(json_around_entries(report).1.as_bytes()),
    }
}

pub fn note_cursor(cursor: &str, out: &Out) {
    out.note(format!("more may follow: --cursor={cursor}"));
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        paging: Paging,
    }

    #[test]
    fn a_cursor_may_begin_with_a_dash() {
        for cursor in ["-_8B", "--8B"] {
            let paging = Line::try_parse_from(["query", "--cursor", cursor, "--keys"]).unwrap().paging;
            assert_eq!(paging.cursor.unwrap().to_string(), cursor);
            assert!(paging.keys);
        }
    }
}
