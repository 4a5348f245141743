//! The actions of `transact` and the keys of `snapshot` on the command line.
//!
//! A flag such as `--put` names a key, and the flags after it apply to that key. Each flag has a fixed number of values, so
//! no key or value can be mistaken for the next action.

use bytes::Bytes;
use clap::Arg;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::strict::Version;
use starling_proto::data::Ttl;
use starling_proto::transaction::{ActionKind, ActionRequest};

use crate::args::ordered::{Flag, FlagSet, OrderedFlags, flag};
use crate::args::{self, parse_ttl, type_parser_where};
use crate::commands::implied_type::STRICT_TYPES;
use crate::commands::put::parse_content_type;
use crate::commands::strict::parse_context;
use crate::output::Failure;

/// The flags whose first values are a bucket and a key.
pub const KEY_FLAGS: [&str; 5] = ["put", "delete", "add", "check", "get"];

#[derive(Debug)]
pub struct ActionFlags;

#[derive(Debug)]
pub struct ReadFlags;

impl FlagSet for ActionFlags {
    fn flags() -> Vec<Arg> {
        let actions = [
            flag("put", &["BUCKET", "KEY", "VALUE"], "Write a value"),
            flag("delete", &["BUCKET", "KEY"], "Delete a key"),
            flag("add", &["BUCKET", "KEY", "NUMBER"], "Add to a number; a missing key counts as 0"),
            flag("check", &["BUCKET", "KEY"], "Write nothing to this key, but require the condition that follows"),
        ];
        let options = [
            flag("if-absent", &[], "The key of the preceding action must have no value"),
            flag("if-exists", &[], "The key of the preceding action must have a value"),
            flag("if-context", &["CONTEXT"], "The key of the preceding action must be unchanged since this read"),
            flag("min", &["NUMBER"], "The smallest sum that the preceding --add allows"),
            flag("max", &["NUMBER"], "The largest sum that the preceding --add allows"),
            flag("ttl", &["DURATION"], "The TTL for the preceding --put or --add, such as 30m, or `never`"),
            flag("keep-ttl", &[], "The preceding --put keeps the expiry time of the key's current value"),
            flag("content-type", &["TYPE"], "The media type of the preceding --put"),
            type_flag(),
        ];
        let options = options.map(|option| option.help_heading("After an action"));
        actions.into_iter().map(|action| action.help_heading("Actions")).chain(options).collect()
    }
}

impl FlagSet for ReadFlags {
    fn flags() -> Vec<Arg> {
        vec![flag("get", &["BUCKET", "KEY"], "A key to read"), type_flag()]
    }
}

fn type_flag() -> Arg {
    flag("type", &["TYPE"], "The bucket type of the preceding key [default: strict]")
        .value_parser(type_parser_where(STRICT_TYPES))
}

pub fn actions(flags: &OrderedFlags<ActionFlags>) -> Result<Vec<ActionRequest>, Failure> {
    parse_each(&flags.given, "action", parse_action)
}

pub fn keys(flags: &OrderedFlags<ReadFlags>) -> Result<Vec<ObjectKey>, Failure> {
    parse_each(&flags.given, "key", parse_key)
}

/// The buckets of the keys that have no `--type`.
pub fn implied_buckets(flags: &[Flag]) -> Result<Vec<BucketName>, Failure> {
    let implied = |flag: &Flag, options: &[Flag]| {
        let has_type = options.iter().any(|option| option.name == "type");
        parse_key(flag, options).map(|key| (!has_type).then(|| key.bucket().clone()))
    };
    Ok(parse_each(flags, "key", implied)?.into_iter().flatten().collect())
}

/// Calls `parse` with each flag that names a key, and with the options after that flag.
fn parse_each<T>(
    flags: &[Flag],
    noun: &str,
    parse: impl Fn(&Flag, &[Flag]) -> Result<T, String>,
) -> Result<Vec<T>, Failure> {
    let names_key = |flag: &Flag| KEY_FLAGS.contains(&flag.name.as_str());
    let first =
        flags.first().ok_or_else(|| Failure::usage(format!("give at least one {noun}")).hint("see `--help`"))?;
    if !names_key(first) {
        return Err(Failure::usage(format!("--{} must come after the {noun} that it applies to", first.name)));
    }
    let numbered = |(group, number): (&[Flag], usize)| {
        let parsed = check_distinct(group).and_then(|()| parse(&group[0], &group[1..]));
        parsed.map_err(|why| Failure::usage(format!("{noun} {number} is invalid: {why}")))
    };
    flags.chunk_by(|_, next| !names_key(next)).zip(1_usize..).map(numbered).collect()
}

/// A second condition or bound was probably meant for another action.
fn check_distinct(flags: &[Flag]) -> Result<(), String> {
    fn subject(flag: &Flag) -> &str {
        if flag.name.starts_with("if-") { "if" } else { flag.name.trim_start_matches("keep-") }
    }
    for (position, flag) in flags.iter().enumerate() {
        if let Some(earlier) = flags[..position].iter().find(|earlier| subject(earlier) == subject(flag)) {
            if earlier.name == flag.name {
                return Err(format!("--{} is given twice", flag.name));
            }
            return Err(format!("it already has --{}, so leave out --{}", earlier.name, flag.name));
        }
    }
    Ok(())
}

fn parse_key(flag: &Flag, options: &[Flag]) -> Result<ObjectKey, String> {
    let bucket_type = match options.iter().find(|option| option.name == "type") {
        Some(option) => text(&option.values[0])?.parse::<BucketType>().map_err(|error| error.to_string())?,
        None => BucketType::Strict,
    };
    let bucket = text(&flag.values[0])?.parse::<BucketName>().map_err(|error| error.to_string())?;
    ObjectKey::new(bucket.with_type(bucket_type), flag.values[1].clone()).map_err(|error| error.to_string())
}

fn parse_action(flag: &Flag, options: &[Flag]) -> Result<ActionRequest, String> {
    let kind = match flag.name.as_str() {
        "put" if flag.values[2] == "-" => return Err("--put cannot read standard input: use --file".to_owned()),
        "put" => ActionKind::Set(Value::live(flag.values[2].clone())),
        "delete" => ActionKind::Set(Value::Tombstone),
        "add" => {
            let by = integer(&flag.values[2]).map_err(|why| format!("the NUMBER of --add: {why}"))?;
            ActionKind::Add { by, min: None, max: None }
        }
        _ => ActionKind::Check,
    };
    let mut action = ActionRequest::new(parse_key(flag, options)?, kind);
    for option in options {
        apply(option, &mut action).map_err(|why| format!("--{} after --{}: {why}", option.name, flag.name))?;
    }
    if action.kind == ActionKind::Check && !action.has_condition() {
        return Err("--check needs --if-exists, --if-absent or --if-context after it".to_owned());
    }
    Ok(action)
}

fn apply(option: &Flag, action: &mut ActionRequest) -> Result<(), String> {
    let word = &option.values[0];
    match (option.name.as_str(), &mut action.kind) {
        ("type", _) => {}
        ("if-absent", _) => action.precondition.require(Version::ABSENT),
        ("if-exists", _) => action.precondition.none_of.push(Version::ABSENT),
        ("if-context", _) => action.context = Some(parse_context(text(word)?)?.as_bytes().clone()),
        ("min", ActionKind::Add { min, .. }) => *min = Some(integer(word)?),
        ("max", ActionKind::Add { max, .. }) => *max = Some(integer(word)?),
        ("ttl", ActionKind::Add { .. } | ActionKind::Set(Value::Live(_))) => {
            action.ttl = match parse_ttl(text(word)?)? {
                args::Ttl::Never => Ttl::Never,
                args::Ttl::After(ttl) => Ttl::For(ttl),
            };
        }
        ("keep-ttl", ActionKind::Set(Value::Live(_))) => action.ttl = Ttl::Keep,
        ("content-type", ActionKind::Set(value @ Value::Live(_))) => {
            *value = Value::new(value.bytes().cloned().unwrap_or_default(), None, parse_content_type(text(word)?)?);
        }
        _ => return Err("the option does not apply to this action".to_owned()),
    }
    Ok(())
}

fn text(word: &Bytes) -> Result<&str, String> {
    std::str::from_utf8(word).map_err(|_| "expected UTF-8 text".to_owned())
}

fn integer(word: &Bytes) -> Result<i64, String> {
    text(word)?.parse().map_err(|_| "expected an integer of 64 bits, such as 5 or -2".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use starling_admin::transaction_json::parse_transaction;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: OrderedFlags<ActionFlags>,
    }

    fn parse(line: &str) -> Result<Vec<ActionRequest>, Failure> {
        let parsed = Line::try_parse_from(format!("transact {line}").split_whitespace());
        actions(&parsed.map_err(|error| Failure::from_clap(&error))?.flags)
    }

    #[test]
    fn each_option_applies_to_the_action_before_it() {
        let line = "--put b put add --keep-ttl --add b n -2 --min -5 --max=7 --ttl 1h --check b c --if-absent \
                    --put b g/k v --if-absent --type ordered-strict --content-type text/plain --ttl never \
                    --delete b d --if-context YQ --add b m 1 --if-exists";
        let json = br#"{"actions":[
            {"action":"put","bucket":"b","key":"put","value":"add","ttl":"keep"},
            {"action":"add","bucket":"b","key":"n","by":-2,"min":-5,"max":7,"ttl":"1h"},
            {"action":"check","bucket":"b","key":"c","if_absent":true},
            {"action":"put","type":"ordered-strict","bucket":"b","key":"g/k","value":"v","if_absent":true,
             "metadata":{"content-type":"text/plain"},"ttl":"never"},
            {"action":"delete","bucket":"b","key":"d","context":"YQ"},
            {"action":"add","bucket":"b","key":"m","by":1,"if_exists":true}]}"#;
        assert_eq!(parse(line).unwrap(), parse_transaction(json).unwrap().actions);
    }

    #[test]
    fn no_option_is_ignored_or_taken_for_a_value() {
        for (line, expected) in [
            ("", "at least one action"),
            ("--if-absent --put b k secret", "--if-absent must come after the action"),
            ("--put b k --if-absent", "3 values required"),
            ("--put b k -", "use --file"),
            ("--add b n 1 --put b k secret --min 0", "action 2 is invalid: --min after --put"),
            ("--delete b k --ttl 1h", "does not apply"),
            ("--put b k secret --if-absent --if-exists", "already has --if-absent"),
            ("--put b k secret --ttl 1h --keep-ttl", "already has --ttl"),
            ("--put b k secret --if-context=", "the context is empty"),
            ("--put b k secret --type locks", "strict, ordered-strict"),
            ("--add b k secret", "an integer"),
            ("--add b k 1.5", "the NUMBER of --add: expected an integer"),
            ("--add b k 1 --min 0 --min 1", "--min is given twice"),
            ("--check b k", "--check needs"),
        ] {
            let message = parse(line).unwrap_err().message;
            assert!(message.contains(expected) && !message.contains("secret"), "{line}: {message}");
        }
    }
}
