//! `use NAME`: the bucket that later commands of a shell work on.

use std::fmt;

use clap::{CommandFactory as _, Parser};
use futures::future::join_all;
use starling_admin::probe::STATUS_LIMIT;
use starling_backup::with_each_type;
use starling_core::name::{BucketName, BucketType};

use crate::args::{Global, type_parser};
use crate::commands::other_types::is_in_use;
use crate::connect::session::Session;
use crate::dispatch::Cli;
use crate::dispatch::mistakes::type_of_command;
use crate::output::Failure;

#[derive(Debug, Clone, Default)]
pub struct CurrentBucket(Option<BucketName>);

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct UseArgs {
    bucket: Option<BucketName>,
    #[arg(long = "type", value_parser = type_parser(), requires = "bucket")]
    bucket_type: Option<BucketType>,
}

/// The prompt.
impl fmt::Display for CurrentBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(bucket) => write!(f, "starling {}> ", bucket.label()),
            None => f.write_str("starling> "),
        }
    }
}

impl CurrentBucket {
    /// Carries out `use` with these arguments. Without a name, no bucket is current any more.
    pub async fn select(words: &[String], global: &Global) -> Result<CurrentBucket, Failure> {
        let usage =
            |_| Failure::usage("expected `use NAME`, `use NAME --type TYPE`, or `use` alone to leave the bucket");
        let UseArgs { bucket, bucket_type } = UseArgs::try_parse_from(words).map_err(usage)?;
        Ok(CurrentBucket(match (bucket, bucket_type) {
            (Some(bucket), Some(bucket_type)) => Some(bucket.with_type(bucket_type)),
            (Some(bucket), None) => Some(find_type(&bucket, global).await?),
            (None, _) => None,
        }))
    }

    /// Says why a line may have an argument too many.
    pub fn hint(&self) -> Option<String> {
        self.0.as_ref().map(|bucket| {
            format!("commands leave out the bucket, because of `use {}`; `use` alone ends that", bucket.as_str())
        })
    }

    /// Adds the bucket and its type to a command that takes them. A line never names another bucket, because
    /// `delete a b` could then mean two things.
    pub fn add_to(&self, mut words: Vec<String>) -> Result<Vec<String>, Failure> {
        let Some(bucket) = &self.0 else { return Ok(words) };
        let all = Cli::command();
        let (mut command, mut first, mut end) = (&all, None, 0);
        while command.has_subcommands() {
            // Options and their values can stand before each subcommand.
            let mut later = words.iter().enumerate().skip(end);
            let Some((at, found)) = later.find_map(|(at, word)| Some((at, command.find_subcommand(word)?))) else {
                break;
            };
            (command, first, end) = (found, first.or(Some(found.get_name())), at + 1);
        }
        let Some(first) = first else { return Ok(words) };
        let has_flag =
            |flag: &str| words.iter().take_while(|word| *word != "--").any(|word| word.split('=').next() == Some(flag));
        let takes = |flag: &str| command.get_arguments().any(|argument| argument.get_long() == Some(flag));
        let own_type = type_of_command(first);
        let mut added = Vec::new();
        if command.get_positionals().next().is_some_and(|first| first.get_id() == "bucket") {
            added.push(bucket.as_str().to_owned());
        } else if own_type == Some(bucket.bucket_type()) && takes("bucket") && !has_flag("--bucket") {
            added.push(format!("--bucket={}", bucket.as_str()));
        } else {
            return Ok(words);
        }
        match (takes("type"), own_type) {
            (true, _) if !has_flag("--type") => added.insert(0, format!("--type={}", bucket.bucket_type())),
            (false, Some(own_type)) if own_type != bucket.bucket_type() => {
                return Err(Failure::usage(format!("`{first}` does not work on {}", bucket.label()))
                    .hint("`use` another bucket, or `use` alone to name buckets again"));
            }
            _ => {}
        }
        words.splice(end..end, added);
        Ok(words)
    }
}

async fn find_type(name: &BucketName, global: &Global) -> Result<BucketName, Failure> {
    let session = Session::open(global, STATUS_LIMIT).await?;
    let look = async |bucket: BucketName| (is_in_use(&bucket, &session).await, bucket);
    let answers = join_all(with_each_type(name).map(look)).await;
    let found: Vec<&BucketName> =
        answers.iter().filter(|(used, _)| *used == Some(true)).map(|(_, bucket)| bucket).collect();
    let problem = match found[..] {
        [only] => return Ok(only.clone()),
        [] if answers.iter().any(|(used, _)| used.is_none()) => format!("cannot list the keys of {name}"),
        [] => format!("no bucket named {name} has keys or indexes"),
        _ => {
            let types: Vec<&str> = found.iter().map(|bucket| bucket.bucket_type().as_str()).collect();
            format!("several types have a bucket named {name}: {}", types.join(", "))
        }
    };
    Err(Failure::failed(problem).hint(format!("name the type, as in `use {name} --type default`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(of_type: BucketType, line: &str) -> Result<String, String> {
        let current = CurrentBucket(Some("b".parse::<BucketName>().unwrap().with_type(of_type)));
        let words = current.add_to(shlex::split(line).unwrap()).map_err(|failure| failure.message)?;
        Cli::try_parse_from(["starling".to_owned()].iter().chain(&words)).unwrap();
        Ok(words.join(" "))
    }

    #[test]
    fn commands_get_the_bucket_and_its_type() {
        for (of_type, line, expected) in [
            (BucketType::Strict, "-o json get k", "-o json get --type=strict b k"),
            (BucketType::Strict, "put k -- --type", "put --type=strict b k -- --type"),
            (BucketType::Strict, "keys --type default", "keys b --type default"),
            (BucketType::OrderedStrict, "range g", "range --type=ordered-strict b g"),
            (BucketType::Ordered, "query by-x 1", "query --type=ordered b by-x 1"),
            (BucketType::Ordered, "index list", "index list --type=ordered b"),
            (BucketType::Counters, "counters add k 1", "counters add b k 1"),
            (BucketType::Counters, "counters -o json add k 1", "counters -o json add b k 1"),
            (BucketType::Locks, "lock show k", "lock show --bucket=b k"),
            (BucketType::Sets, "lock show k", "lock show k"),
            (BucketType::Sets, "bucket list", "bucket list"),
        ] {
            assert_eq!(expanded(of_type, line).as_deref(), Ok(expected));
        }
        assert_eq!(expanded(BucketType::Sets, "counters add k 1").unwrap_err(), "`counters` does not work on b (sets)");
    }
}
