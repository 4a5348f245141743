//! Better errors for mistakes on the command line. clap suggests corrections for only some of the likely mistakes.

use std::process::ExitCode;

use clap::CommandFactory as _;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use starling_core::name::BucketType;

use crate::dispatch::{Cli, help, visible_subcommands};
use crate::output::{Failure, Format, Out, shortened};

/// Commands that begin with a bucket and a key.
pub const WITH_KEYS: [&str; 4] = ["get", "put", "delete", "locate"];

/// The bucket type of a type-specific command, such as `counters` or `lock`.
pub fn type_of_command(command: &str) -> Option<BucketType> {
    BucketType::ALL.iter().copied().find(|of| of.properties().command == Some(command))
}

/// Whether all subcommands of this command begin with a bucket and a key.
pub fn has_key_subcommands(command: &str) -> bool {
    type_of_command(command).is_some_and(|of| !of.properties().holds_locks())
}

/// Prints why a command line cannot be parsed. clap also returns help and version as errors; they exit with 0.
pub fn refuse(error: clap::Error, words: &[String], format: Format) -> ExitCode {
    let error = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let line = std::iter::once("starling").chain(words.iter().map(String::as_str));
            help::grouped().try_get_matches_from(line).err().unwrap_or(error)
        }
        _ => explain(error, words),
    };
    if !error.use_stderr() {
        // A closed standard output is not an error here.
        let _ = error.print();
        return ExitCode::SUCCESS;
    }
    let failure = Failure::from_clap(&error);
    if format == Format::Json {
        return Out::new(format).exit_with(&failure);
    }
    let _ = error.print();
    failure.exit()
}

/// Adds a suggestion if there is one, and shortens long arguments, which would hide the error. `words` excludes the
/// name of the binary.
fn explain(mut error: clap::Error, words: &[String]) -> clap::Error {
    if let Some(name) = similar_command(&error, words) {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(vec![name]));
    }
    if error.kind() == ErrorKind::MissingRequiredArgument
        && let Some(command) = separate_bucket_and_key(words)
    {
        let tip = StyledStr::from(format!("did you mean `starling {command}`?"));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    if matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::WrongNumberOfValues) && has_dash_in_action(words)
    {
        let tip = StyledStr::from("use --file for a key or a value that begins with `-`");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(text)) = error.get(kind) {
            let text = shortened(text);
            error.insert(kind, ContextValue::String(text));
        }
    }
    error
}

/// Suggests a command for short typos such as `gte`, for which clap finds nothing similar.
fn similar_command(error: &clap::Error, words: &[String]) -> Option<String> {
    let ContextValue::String(typed) = error.get(ContextKind::InvalidSubcommand)? else { return None };
    if error.get(ContextKind::SuggestedSubcommand).is_some() {
        return None;
    }
    let all = Cli::command();
    let known = words.iter().take_while(|word| *word != typed);
    let command = known.fold(&all, |command, word| command.find_subcommand(word).unwrap_or(command));
    let names = visible_subcommands(command).map(|command| command.get_name().to_owned());
    names.into_iter().find(|name| has_one_typo(typed, name))
}

/// One letter is missing, added or wrong, or two neighbours are swapped.
fn has_one_typo(typed: &str, name: &str) -> bool {
    let (typed, name): (Vec<char>, Vec<char>) = (typed.chars().collect(), name.chars().collect());
    let start = typed.iter().zip(&name).take_while(|(a, b)| a == b).count();
    let (typed, name) = (&typed[start..], &name[start..]);
    let end = typed.iter().rev().zip(name.iter().rev()).take_while(|(a, b)| a == b).count();
    match (&typed[..typed.len() - end], &name[..name.len() - end]) {
        ([a, b], [c, d]) => (a, b) == (d, c),
        (typed, name) => typed.len() <= 1 && name.len() <= 1,
    }
}

/// Suggests `get carts bob` for `get carts/bob`. The value of a put is left out, because errors never contain values.
fn separate_bucket_and_key(words: &[String]) -> Option<String> {
    let at = words.iter().position(|word| WITH_KEYS.contains(&word.as_str()))?;
    let (bucket, key) =
        words.get(at + 1)?.split_once('/').filter(|(bucket, key)| !bucket.is_empty() && !key.is_empty())?;
    let value = if words[at] == "put" { " VALUE" } else { "" };
    let first = at.checked_sub(1).filter(|before| has_key_subcommands(&words[*before])).unwrap_or(at);
    Some(format!("{} {bucket} {key}{value}", words[first..=at].join(" ")))
}

/// Whether a key or a value in an action of `transact` looks like a flag.
fn has_dash_in_action(words: &[String]) -> bool {
    let looks_like_flag = |word: &String| word.starts_with('-') && word.parse::<f64>().is_err();
    words.iter().enumerate().skip_while(|(_, word)| *word != "transact").any(|(at, word)| {
        let count = match word.as_str() {
            "--put" => 3,
            "--add" | "--delete" | "--check" => 2,
            _ => 0,
        };
        words[at + 1..].iter().take(count).any(looks_like_flag)
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn explained(line: &str) -> String {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let error = Cli::try_parse_from(std::iter::once("starling".to_owned()).chain(words.clone())).unwrap_err();
        explain(error, &words).to_string()
    }

    #[test]
    fn a_mistake_on_the_command_line_keeps_its_suggestion() {
        let refusal = Cli::try_parse_from(["starling", "delet"]).unwrap_err();
        let failure = Failure::from_clap(&refusal);
        assert_eq!(failure.message, "unrecognized subcommand 'delet'");
        let refusal = Cli::try_parse_from(["starling", "get", "tst"]).unwrap_err();
        let message = Failure::from_clap(&refusal).message;
        assert_eq!(message, "the following required arguments were not provided: <KEY>");
        assert!(failure.hint.unwrap().contains("'delete'"));
    }

    #[test]
    fn a_swapped_or_missing_letter_gets_a_suggestion() {
        assert!(explained("gte carts bob").contains("'get'"), "{}", explained("gte carts bob"));
        assert!(explained("local kil 2").contains("'kill'"));
        assert!(!has_one_typo("bucket", "bench") && !has_one_typo("gte", "put"));
    }

    #[test]
    fn a_key_behind_a_slash_gets_a_suggestion_without_the_value() {
        assert!(explained("get carts/bob").contains("tip: did you mean `starling get carts bob`?"));
        assert!(explained("maps get carts/bob").contains("did you mean `starling maps get carts bob`?"));
        let put = explained("put carts/bob hunter2");
        assert!(put.contains("did you mean `starling put carts bob VALUE`?") && !put.contains("hunter2"), "{put}");
        assert!(!explained("get carts").contains("tip"));
    }

    #[test]
    fn an_action_with_a_leading_dash_suggests_a_file() {
        for line in ["transact --put b k -x", "transact --delete b -x"] {
            assert!(explained(line).contains("tip: use --file"), "{}", explained(line));
        }
        assert!(!explained("transact --put b k -5 --if-absnet").contains("use --file"));
    }
}
