//! Opens all files of an import, and checks that they fit its options and its bucket.

use std::sync::Arc;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use starling_admin::units::{count, plural};
use starling_core::name::BucketType;
use starling_dynamodb::table::KeySchema;
use starling_import::{
    DataFile, Fingerprint, ImportError, ImportFile, ReadOptions, RecordFormat, Records, RepeatedHeader,
};

use crate::commands::import::ImportArgs;
use crate::output::{Failure, Out};

/// More files are refused, because each file stays open until the import ends.
const MAX_FILES: usize = 10_000;

/// One file or more, in the order of the arguments.
#[derive(Clone)]
pub struct Files(Arc<[ImportFile]>);

impl Files {
    pub fn open(args: &ImportArgs, key_schema: Option<&KeySchema>) -> Result<Files, Failure> {
        let listed = list(args)?;
        let all = listed.len();
        if all > MAX_FILES {
            return Err(Failure::usage(format!(
                "an import reads at most {} files, not {}",
                count(MAX_FILES),
                count(all)
            ))
            .hint("split the files among several imports"));
        }
        // The usual soft limit is 1,024. If the limit stays too low, opening a file reports that.
        let maximum = getrlimit(Resource::Nofile).maximum;
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        let files = listed.iter().zip(1..).map(|(file, number)| {
            open(file, args, key_schema).map_err(|mut failure| {
                if all > 1 {
                    failure.message = format!("file {number} of {all} ({}): {}", file.path.display(), failure.message);
                }
                failure
            })
        });
        files.collect::<Result<_, _>>().map(Files)
    }

    pub fn all(&self) -> &[ImportFile] {
        &self.0
    }

    pub fn first(&self) -> &ImportFile {
        &self.0[0]
    }

    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|file| file.name().to_string()).collect()
    }

    /// The size after decompression, in bytes.
    pub fn size(&self) -> u64 {
        self.0.iter().map(ImportFile::size).sum()
    }

    pub fn records(&self) -> Records {
        Records::new(Arc::clone(&self.0))
    }

    pub fn fingerprint(&self) -> Fingerprint {
        self.first().fingerprint().followed_by(self.0[1..].iter().map(ImportFile::fingerprint))
    }

    pub fn check_unchanged(&self) -> Result<(), ImportError> {
        self.0.iter().try_for_each(|file| file.fingerprint().check_unchanged())
    }

    pub fn warn(&self, out: &Out) {
        self.0.iter().for_each(|file| warn_about(file, out));
    }

    pub fn warn_about_headers(&self, repeated: &[RepeatedHeader], out: &Out) {
        for (file, &RepeatedHeader { rows, line }) in self.0.iter().zip(repeated).filter(|(_, found)| found.rows > 0) {
            let (rows, file) = (plural(rows, "row"), file.name());
            out.warn(format!("left out {rows} of {file} with the same text as its header, the first on line {line}"));
        }
    }
}

/// For a table, a directory stands for the data files of the DynamoDB export in it.
fn list(args: &ImportArgs) -> Result<Vec<DataFile>, ImportError> {
    let mut files = Vec::new();
    for path in &args.files {
        if args.bucket.name().properties().holds_items() && path.is_dir() {
            files.extend(DataFile::of_export(path)?);
        } else {
            files.push(DataFile { path: path.clone(), items: None });
        }
    }
    Ok(files)
}

fn open(
    DataFile { path, items }: &DataFile,
    args: &ImportArgs,
    key_schema: Option<&KeySchema>,
) -> Result<ImportFile, Failure> {
    let file = path.display().to_string();
    let (key, more_keys) = args.key.split_first().expect("--key has a default");
    let options = ReadOptions {
        file: &file,
        format: args.format,
        encoding: args.encoding,
        key,
        more_keys,
        has_parts: args.has_parts(),
        types: &args.types,
        value: args.value.as_deref(),
        escape: args.escape,
        separator: args.separator,
        header: args.header,
        columns: args.columns.as_deref(),
        key_schema,
    };
    if key_schema.is_some() {
        let input = ImportFile::open(path, options)?;
        if let Some(expected) = *items {
            input.check_item_count(expected)?;
        }
        return Ok(input);
    }
    let bucket = args.bucket.name();
    let expects_export = !bucket.properties().has_opaque_values() && args.format.is_none();
    let input = match ImportFile::open(path, options) {
        // Advice about `--key` would mislead, because counters, sets and maps accept only exports.
        Err(ImportError::NoKeyField { .. }) if expects_export => {
            return Err(not_an_export_of(bucket.bucket_type(), &file));
        }
        opened => opened?,
    };
    let format = input.format();
    if expects_export && format != RecordFormat::Export {
        return Err(not_an_export_of(bucket.bucket_type(), &file));
    }
    if format == RecordFormat::Export && args.files.len() > 1 {
        return Err(Failure::usage("an export cannot be imported together with other files")
            .hint("import each export with its own command"));
    }
    let source = input.records()?;
    if format == RecordFormat::Export || !bucket.properties().has_opaque_values() {
        check_type(&file, source.bucket_type(), bucket.bucket_type())?;
    }
    if format == RecordFormat::Export && args.replace && bucket.properties().has_siblings() {
        return Err(Failure::usage("--replace would let each sibling of a key overwrite the one before")
            .hint("import the export into an empty bucket, or without --replace"));
    }
    if format == RecordFormat::Export && (args.value.is_some() || args.ttl.is_some()) {
        return Err(Failure::usage(format!("{file} is an export, which keeps its values and expiry times"))
            .hint("leave out --value and --ttl"));
    }
    if format == RecordFormat::Export && (args.parts || !args.types.is_empty()) {
        return Err(Failure::usage(format!("{file} is an export, which keeps its keys and values"))
            .hint("leave out --parts and --field"));
    }
    if input.may_be_incomplete() && !args.allow_incomplete && !args.verify {
        return Err(Failure::failed(format!("the export in {file} may be incomplete, so nothing was imported"))
            .hint("export again when all members of its cluster are up; --allow-incomplete imports it as it is"));
    }
    Ok(input)
}

fn check_type(file: &str, found: BucketType, wanted: BucketType) -> Result<(), Failure> {
    match found {
        _ if found == wanted => Ok(()),
        // A bucket migrates to an ordered type. The other direction is more likely a forgotten `--type`.
        _ if wanted.properties().has_ranges() && found.properties().values == wanted.properties().values => Ok(()),
        BucketType::Default => Err(Failure::usage(format!("{file} is not an export of {wanted}"))
            .hint(format!("leave out --type, or import a file from `starling export --type {wanted}`"))),
        _ => Err(Failure::usage(format!("{file} is an export of {found}")).hint(format!("use `--type {found}`"))),
    }
}

fn not_an_export_of(wanted: BucketType, file: &str) -> Failure {
    Failure::usage(format!("{file} is not an export, or its first line is damaged"))
        .hint(format!("leave out --type, or import a file from `starling export --type {wanted}`"))
}

fn warn_about(input: &ImportFile, out: &Out) {
    let file = input.name();
    if input.may_be_incomplete() {
        out.warn(format!(
            "the export in {file} may be incomplete, because members of its cluster were unreachable. It can lack keys, and \
             have old values or deleted keys. Export again when these members are back"
        ));
    }
}
