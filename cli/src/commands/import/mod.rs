//! `starling import`: writes the records of files into a bucket, in parallel and resumably.
//!
//! `files.rs` opens all files, and `check.rs` reads all their records, before anything is written.
//! `starling-import` then parses them again, on a thread of its own (`reader.rs`). In `pipeline.rs` each record becomes a job (`job.rs`).
//! The client runs thousands of jobs at once, and combines their requests into bulk calls. It runs the jobs of one key in the
//! order of the file. The results are counted (`counts.rs`) and advance the checkpoint (`checkpoint.rs`), which is saved in a file
//! (`state.rs`). An interrupted import reads the records up to the checkpoint back, and writes only those that are gone.
//!
//! The request id of a record is a hash of its bucket, key and value. So a record that is sent again makes no sibling.
//!
//! `--verify` uses the same path, but its jobs only read and compare, and it saves no checkpoint. `--dry-run` only
//! checks the files.

mod check;
mod checkpoint;
mod clock;
mod counts;
mod files;
mod job;
mod last_values;
mod order;
mod pipeline;
pub(super) mod progress;
mod reader;
mod regions;
mod state;

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use starling_admin::clock::ClusterClock;
use starling_client::DEFAULT_BULK_CONCURRENCY;
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;
use starling_core::quorum::Level;
use starling_core::wall::Lifetime;
use starling_dynamodb::table::KeySchema;
use starling_import::{Encoding, Escape, RecordFormat, TypedField, parse_encoding};

use crate::args::{BucketArg, Global, Sloppy, Ttl, WriteQuorum, parse_duration, parse_ttl};
use crate::commands::import::check::Allowance;
use crate::commands::import::files::Files;
use crate::commands::import::pipeline::Import;
use crate::commands::other_types;
use crate::commands::type_checks::refuse;
use crate::connect::session::Session;
use crate::connect::table::describe;
use crate::output::{Failure, Out};

const EXAMPLES: &str = "\
Examples:
  starling import packages packages.jsonl --key Package
  starling import people people.csv --key email --replace
  starling import people people.csv --columns id,name,city --key id
  starling import packages packages.jsonl --w all --concurrency 64
  starling import packages packages.jsonl --key Package --verify
  starling import carts carts.jsonl        from `starling export`
  starling import views views.jsonl --type counters
  starling import readings readings.csv.gz --key device --key at --dry-run
  starling import b log.csv --type ordered --key host --key at --field at=time
  starling import products products.csv --key sku --field price=number
  starling import names users.jsonl --key user.id --value user.name --ttl 30d
  starling import orders data/*.json.gz --key Item.pk --value Item
  starling import orders AWSDynamoDB/01693685827463-2d8752fd --type tables
  xzcat people.csv.xz | starling import people - --key email

Each line of a jsonl file is a JSON object, and is stored as it is. The elements of a JSON array are stored without the spaces \
and line breaks between their parts. Each row of a CSV file becomes a JSON object of strings, named by the header; empty rows \
and repeated headers are skipped. A value like =\"007\" is stored as 007.

--key names the field with the key, which is text or a number. Without a type, numbers are kept as written, so 7 and 7.0 are two keys. In a CSV \
file, spaces around the key do not belong to it, and upper and lower case may differ in the header. Several --key are joined with /. \
In JSON, a.b names the field b in the field a.

All records are checked before the first write. The import is refused if a record is malformed, a key is repeated, the last row \
is a total, or the keys of an ordered bucket would not sort by their value. The error names the option that settles each finding. \
With --allow malformed, the other records are imported, and the exit code is 1.

--field gives a column a type, so that an index can compare its values as numbers or times. A time is in UTC unless it has an \
offset. A date such as 01/02/2026 needs time:dmy or time:mdy, and an unusual time needs a format such as time:%d/%m/%y. A number \
such as 1,234 needs its decimal separator: `number:.` or `number:,`. An empty cell or NA becomes null. With \
--parts, integers and times in a key sort by their value, and a / in the group is escaped.

A CSV file may have commas, semicolons, tabs or | between its columns, and a title above its header. If it has no header, \
--columns names the columns. UTF-8 and UTF-16 are recognised; name any other encoding with --encoding. A file that can be read in \
several ways is refused.

Excel leaves out empty columns at the end of some rows. Rows that are shorter or longer than the others are refused, because a \
value that lacks its quotes looks the same. In the sheet, delete notes beside the table, and add a last column that has a name \
and a value in each row.

Several JSON or CSV files are imported in the given order. gzip and zstd are decompressed. \
A pipe is first copied to a temporary file in TMPDIR.

An export is restored with all siblings and expiry times. Values that are still there do not change. Expired values are left \
out. --key, --value, --ttl and --replace do not apply. An export that may be incomplete needs --allow-incomplete.

An export of counters, sets or maps needs its --type. A key that has another value keeps it, so nothing counts twice. \
--replace gives such a key the exported value. The same holds for --type strict, which also takes JSON and CSV files. \
After an earlier import or restore, counters and maps need all their primaries, unless you pass --r quorum.

--type ordered takes the same files as a plain bucket, and --type ordered-strict the same as a strict bucket, including \
their exports. The first --key is the group, and the others make the sort key.

--type tables takes the directory of a DynamoDB export, its data files, or the output of `aws dynamodb scan`. The table must \
exist, even for --dry-run. An item that exists is kept, unless you pass --replace.

If the key of a record exists, the record becomes a sibling; --replace overwrites the old values instead. Importing the same \
record again changes nothing, up to 8 later writes that replace values of its key. But a record that was deleted since is \
restored, and an exported value is also restored beside its replacement.

After an interruption, the same command continues. The checkpoint is in ~/.cache/starling/import. If the input has changed, only \
--restart imports it.

--verify writes nothing: it reads every record back, which has to be the only value of its key.";

/// Import files of records into a bucket
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ImportArgs {
    #[command(flatten)]
    bucket: BucketArg,
    /// The files with the records, or - for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The format of the file [default: from its first lines and its name]
    #[arg(long, value_name = "FORMAT", value_parser = format_parser())]
    format: Option<RecordFormat>,
    /// The field with the key; repeat the option to join several fields with /
    #[arg(long, value_name = "FIELD", default_value = "key")]
    key: Vec<String>,
    /// Write the keys that the clients' make_key writes [default: in an ordered bucket, if a --key has a type]
    #[arg(long)]
    parts: bool,
    /// The type of a CSV column, or of a --key: text, integer, number, boolean, time, time:dmy, time:mdy, or time:FORMAT; can be repeated
    #[arg(long = "field", value_name = "NAME=TYPE")]
    types: Vec<TypedField>,
    /// Store only this field [default: the whole record]
    #[arg(long, value_name = "FIELD")]
    value: Option<String>,
    /// Let each value expire this long after it is written, or `never` [default: the bucket's TTL]
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl, conflicts_with = "verify")]
    ttl: Option<Ttl>,
    /// The encoding of the file, such as windows-1252 [default: UTF-8 or UTF-16]
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    encoding: Option<&'static Encoding>,
    /// The character between the columns of a CSV file, or `tab` [default: detected from the key's column]
    #[arg(long, value_name = "CHARACTER", value_parser = parse_separator)]
    separator: Option<u8>,
    /// The line of a CSV file that names its columns [default: the first line below any title]
    #[arg(long, value_name = "LINE", value_parser = clap::value_parser!(u64).range(1..))]
    header: Option<u64>,
    /// The names of the columns of a CSV file without a header, such as id,name,city
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_column, conflicts_with = "header")]
    columns: Option<Vec<String>>,
    /// How a CSV file uses backslashes: as escapes, as the doubled escapes of cqlsh, or as text
    #[arg(long, value_name = "STYLE", value_parser = escape_parser())]
    escape: Option<Escape>,
    /// Only check the file, without a cluster: show its first keys, repeated keys and malformed records
    #[arg(long, conflicts_with = "verify")]
    dry_run: bool,
    /// Read each key first, and overwrite its values; skip values that are equal
    #[arg(long)]
    replace: bool,
    /// Write nothing: read each record back and compare it
    #[arg(long, conflicts_with_all = ["replace", "restart", "w", "pw"])]
    verify: bool,
    /// Start again instead of continuing an interrupted import
    #[arg(long)]
    restart: bool,
    /// The most records in flight; fewer are sent while the nodes are slow or overloaded
    #[arg(long, value_name = "N", default_value_t = DEFAULT_BULK_CONCURRENCY as u16, value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: u16,
    #[command(flatten)]
    write: WriteQuorum,
    /// Replicas that have to answer a read; a plain bucket is read only with --replace and --verify
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    r: Level,
    /// How many of them have to be primaries [default: the bucket's setting, or all of them]
    #[arg(
        long,
        value_name = "LEVEL",
        default_value_t,
        hide_default_value = true,
        default_value_if("sloppy", "true", "0"),
        conflicts_with = "sloppy"
    )]
    pr: Level,
    #[command(flatten)]
    sloppy: Sloppy,
    /// Import in spite of these findings, separated by commas
    #[arg(long, value_name = "FINDINGS", value_delimiter = ',')]
    allow: Vec<Allowance>,
    /// Import an export that may be incomplete, or a DynamoDB scan without its last page
    #[arg(long)]
    allow_incomplete: bool,
    /// The longest time for each read and each write, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    timeout: Duration,
}

impl ImportArgs {
    fn has_parts(&self) -> bool {
        self.parts || (self.bucket.name().properties().has_ranges() && self.key.iter().any(|key| self.has_type(key)))
    }

    /// The names of columns match in any case.
    fn has_type(&self, name: &str) -> bool {
        self.types.iter().any(|field| field.name.to_lowercase() == name.to_lowercase())
    }
}

pub async fn run(mut args: ImportArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    check_read_levels(&args)?;
    if let Some(Ttl::After(ttl)) = args.ttl {
        Lifetime::try_from(ttl).map_err(|error| Failure::usage(error.to_string()))?;
    }
    let bucket = args.bucket.name();
    if !bucket.properties().is_backed_up {
        let of_type = bucket.bucket_type();
        return Err(Failure::usage(format!("{of_type} cannot be imported, because an old state must never come back")));
    }
    let key_schema = key_schema(&args, global).await?;
    let files = Files::open(&args, key_schema.as_ref());
    if files.is_err() && key_schema.is_none() {
        suggest_table(&args, global, out).await;
    }
    let files = files?;
    files.warn(out);
    let check = check::read(&files, out)?;
    if args.dry_run {
        return check::dry_run(&check, &files, &args, out);
    }
    if !args.verify {
        check::refuse_findings(&check, &files, &args)?;
    }
    // An export is always the only file.
    let (input, format) = (files.first(), files.first().format());
    let session = Session::open(global, args.timeout).await?;
    session.check_read(&bucket, args.r, args.pr)?;
    session.check_write(&bucket, args.write.w, args.write.pw)?;
    // The header of an export says that it is meant for a plain bucket.
    if format != RecordFormat::Export && args.bucket.bucket_type.is_none() && !args.verify {
        refuse_table(&bucket, &session, args.timeout).await?;
        args.bucket.check_implied(global, &session).await?;
    }
    let overwrites = session.layout().rules(&bucket).mode == SiblingMode::LastWriteWins;
    if format == RecordFormat::Export && overwrites && !args.verify {
        check::refuse_siblings(&check, input.name(), &bucket)?;
    }
    // Exported values have expiry times, and strict writes have dates.
    let has_times = format == RecordFormat::Export || bucket.properties().dates_requests();
    let clock = if has_times { clock::read(global, out).await? } else { ClusterClock::local() };
    let writes_copies = format == RecordFormat::Export && bucket.properties().is_linked && !args.verify;
    let has_default_reads = args.r == Level::Default && args.pr == Level::Default;
    // A failed import or restore may have left a counter on one primary. If the read misses that counter, the put adds
    // to it.
    if writes_copies
        && bucket.properties().has_counters()
        && has_default_reads
        && regions::is_marked(&bucket, global).await?
    {
        args.r = Level::All;
        args.pr = Level::All;
    }
    let has_linked_counters =
        writes_copies && regions::prepare(&bucket, args.allow.contains(&Allowance::Unmarked), global).await?;
    let import = Import::begin(&args, files.clone(), check.duplicates, &session, out)?;
    let code = import.run(&args, &session, clock, out).await?;
    if has_linked_counters && code == ExitCode::SUCCESS {
        regions::check_counters(input.records()?, &bucket, &session, global).await?;
    }
    Ok(code)
}

fn check_read_levels(args: &ImportArgs) -> Result<(), Failure> {
    let asked = args.r != Level::Default || (args.pr != Level::Default && !args.sloppy.is_set);
    if asked && !args.replace && !args.verify && args.bucket.name().properties().has_siblings() {
        return Err(Failure::usage("--r and --pr are for reads, which only --replace and --verify make"));
    }
    Ok(())
}

/// None unless the bucket is a table.
async fn key_schema(args: &ImportArgs, global: &Global) -> Result<Option<KeySchema>, Failure> {
    let bucket = args.bucket.name();
    if !bucket.properties().holds_items() {
        return Ok(None);
    }
    let flags = [
        ("format", args.format.is_some_and(|format| format != RecordFormat::Jsonl)),
        ("key", args.key != ["key"]),
        ("parts", args.parts),
        ("field", !args.types.is_empty()),
        ("value", args.value.is_some()),
        ("ttl", args.ttl.is_some()),
        ("separator", args.separator.is_some()),
        ("header", args.header.is_some()),
        ("columns", args.columns.is_some()),
        ("escape", args.escape.is_some()),
    ];
    refuse(
        bucket.bucket_type(),
        &flags,
        "a table imports whole items in DynamoDB JSON, and defines their key and TTL",
    )?;
    let session = Session::open(global, args.timeout).await?;
    Ok(Some(describe(&bucket, &session, args.timeout).await?.key))
}

/// Fails if a table has the name of this plain bucket. A table that waits for its first import has no keys yet.
async fn refuse_table(bucket: &BucketName, session: &Session, timeout: Duration) -> Result<(), Failure> {
    let failure = match describe(bucket, session, timeout).await {
        Ok(_) => Failure::failed(format!("nothing was imported: {bucket} is the name of a table")),
        Err(Failure { kind, message, .. }) if kind.is_transient() => {
            Failure::new(kind, format!("nothing was imported, because {bucket} may be the name of a table: {message}"))
        }
        Err(_) => return Ok(()),
    };
    Err(failure.hint("use `--type tables` for the table, or `--type default` for a separate plain bucket"))
}

/// After the import has refused its files, suggests a table with the bucket's name. Connects only if the paths look
/// like a DynamoDB export, so that other mistakes are reported immediately.
async fn suggest_table(args: &ImportArgs, global: &Global, out: &Out) {
    let may_have_items =
        args.files.iter().any(|path| path.is_dir() || path.to_string_lossy().split('.').any(|part| part == "json"));
    if may_have_items
        && !args.dry_run
        && !out.is_json()
        && let Ok(session) = Session::open(global, other_types::TIMEOUT).await
    {
        other_types::note_table(&args.bucket.name(), &session, out).await;
    }
}

fn format_parser() -> impl TypedValueParser<Value = RecordFormat> {
    let names = [PossibleValue::new("jsonl").alias("json"), "csv".into(), "export".into()];
    PossibleValuesParser::new(names).map(|name| match name.as_str() {
        "csv" => RecordFormat::Csv,
        "export" => RecordFormat::Export,
        _ => RecordFormat::Jsonl,
    })
}

fn escape_parser() -> impl TypedValueParser<Value = Escape> {
    PossibleValuesParser::new(["backslash", "cqlsh", "none"]).map(|name| match name.as_str() {
        "backslash" => Escape::Backslash,
        "cqlsh" => Escape::Cqlsh,
        _ => Escape::None,
    })
}

fn parse_separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [separator] if *separator != b'"' && !matches!(separator, b'\r' | b'\n') => Ok(*separator),
        _ => Err("it is one ASCII character, or tab".to_owned()),
    }
}

fn parse_column(name: &str) -> Result<String, String> {
    match name.trim() {
        "" => Err("each column needs a name".to_owned()),
        name => Ok(name.to_owned()),
    }
}

/// The options that affect how the file is read. With other options, the same file may yield other records.
fn reading_options(args: &ImportArgs) -> String {
    let mut options = String::new();
    if let Some(encoding) = args.encoding {
        let _ = write!(options, " --encoding {}", encoding.name());
    }
    if let Some(separator) = args.separator {
        let _ = write!(options, " --separator '{}'", char::from(separator).escape_default());
    }
    if let Some(line) = args.header {
        let _ = write!(options, " --header {line}");
    }
    if let Some(names) = &args.columns {
        let _ = write!(options, " --columns '{}'", names.join(","));
    }
    options.push_str(match args.escape {
        Some(Escape::Backslash) => " --escape backslash",
        Some(Escape::Cqlsh) => " --escape cqlsh",
        Some(Escape::None) | None => "",
    });
    if args.has_parts() {
        options.push_str(" --parts");
    }
    for field in &args.types {
        let _ = write!(options, " --field '{field}'");
    }
    if let Some(field) = &args.value {
        let _ = write!(options, " --value '{field}'");
    }
    match args.ttl {
        Some(Ttl::After(ttl)) => {
            let _ = write!(options, " --ttl '{}'", humantime::format_duration(ttl));
        }
        Some(Ttl::Never) => options.push_str(" --ttl never"),
        None => {}
    }
    options
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: ImportArgs,
    }

    fn parse(options: &[&str]) -> Result<ImportArgs, clap::Error> {
        Line::try_parse_from([&["import", "people", "people.csv"][..], options].concat()).map(|line| line.args)
    }

    #[test]
    fn a_checkpoint_is_only_for_the_same_names_of_columns() {
        let reading = |options: &[&str]| reading_options(&parse(options).unwrap());
        assert_eq!(reading(&[]), "", "as in checkpoints from before there was --columns");
        assert_eq!(reading(&["--columns", "id, full name"]), " --columns 'id,full name'");
    }

    #[test]
    fn a_checkpoint_is_only_for_the_same_values_and_ttl() {
        let reading = |options: &[&str]| reading_options(&parse(options).unwrap());
        assert_eq!(reading(&["--escape", "none"]), "");
        assert_eq!(
            reading(&["--ttl=60m", "--value=v", "--escape=backslash"]),
            " --escape backslash --value 'v' --ttl '1h'"
        );
    }

    #[test]
    fn each_column_has_a_name_and_no_header_beside_it() {
        for options in [&["--columns", "id,,city"][..], &["--columns", ""], &["--columns", "id", "--header", "1"]] {
            assert!(parse(options).is_err(), "{options:?}");
        }
    }

    #[test]
    fn a_separator_is_one_character() {
        assert_eq!(["tab", "\t", "\\t", ";"].map(|text| parse_separator(text).unwrap()), [b'\t', b'\t', b'\t', b';']);
        for text in ["", ";;", "\"", "\n", "§"] {
            assert!(parse_separator(text).is_err(), "{text:?}");
        }
    }
}
