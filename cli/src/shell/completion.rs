//! Completion of commands, options, buckets, keys, indexes, nodes, users and roles.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use clap::CommandFactory as _;
use futures::future::join_all;
use rustyline::completion::{Completer as Complete, Pair};
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};
use serde_json::json;
use starling_admin::names::natural;
use starling_core::name::{BucketName, BucketType};
use starling_local::{ClusterView, LocalCluster};
use tokio::runtime::Handle;

use crate::args::Global;
use crate::commands::access::accounts;
use crate::commands::transaction::flags::KEY_FLAGS;
use crate::connect::admin::connect;
use crate::connect::session::Session;
use crate::dispatch::mistakes::{WITH_KEYS, has_key_subcommands, type_of_command};
use crate::dispatch::{Cli, visible_subcommands};
use crate::output::{Failure, Intent};
use crate::shell::current_bucket::CurrentBucket;
use crate::shell::statement::{self, Slot};

/// A completion should not make the user wait.
const LIMIT: Duration = Duration::from_secs(1);
const MOST_KEYS: usize = 50;
/// Commands that begin with a bucket, and have no key.
const WITH_BUCKETS: [&str; 8] = ["drop", "delete-all", "keys", "watch", "export", "import", "repair", "overwrite"];
/// Commands that begin with an ordered bucket and a group.
const WITH_GROUPS: [&str; 2] = ["range", "delete-range"];
/// Commands that begin with a bucket and an index, or whose subcommands do.
const WITH_INDEXES: [&str; 2] = ["index", "query"];
/// Commands that name strict keys with [`KEY_FLAGS`].
const WITH_KEY_FLAGS: [&str; 2] = ["transact", "snapshot"];
/// The names of arguments that take a node.
const NODE_ARGUMENTS: [&str; 3] = ["NODE", "OLD", "NEW"];
/// Commands of the shell itself.
const SHELL_COMMANDS: [&str; 4] = ["exit", "set", "unset", "use"];

pub struct Completer {
    pub bucket: CurrentBucket,
    global: Global,
}

impl Completer {
    pub fn new(global: Global) -> Completer {
        Completer { bucket: CurrentBucket::default(), global: Global { is_unattended: true, ..global } }
    }

    /// The possible completions of a word. Buckets and keys are read each time.
    fn offers(&self, wanted: Wanted, bucket_type: BucketType, word: &str) -> Vec<String> {
        let stored = |offers: Result<Vec<String>, Failure>| offers.unwrap_or_default();
        let offers = match wanted {
            Wanted::Names(names) => names,
            Wanted::Buckets => stored(Handle::current().block_on(self.buckets(bucket_type))),
            Wanted::BucketsOfAllTypes => {
                let all = Handle::current().block_on(join_all(BucketType::ALL.iter().map(|of| self.buckets(*of))));
                Vec::from_iter(all.into_iter().flat_map(stored).collect::<BTreeSet<_>>())
            }
            Wanted::KeysOf(bucket) => stored(Handle::current().block_on(self.keys(&bucket, bucket_type, word))),
            Wanted::GroupsOf(bucket) => stored(Handle::current().block_on(self.groups(&bucket, bucket_type, word))),
            Wanted::IndexesOf(bucket) => stored(Handle::current().block_on(self.indexes(&bucket, bucket_type))),
            Wanted::IndexesOfTable(table) => stored(Handle::current().block_on(self.indexes_of_table(&table))),
            Wanted::Nodes => stored(Handle::current().block_on(self.nodes())),
            Wanted::Users => stored(Handle::current().block_on(self.users())),
            Wanted::Roles => stored(Handle::current().block_on(self.roles())),
            Wanted::LocalNodes => local_nodes(),
            Wanted::Nothing => Vec::new(),
        };
        offers.into_iter().filter(|offer| offer.starts_with(word)).collect()
    }

    async fn buckets(&self, bucket_type: BucketType) -> Result<Vec<String>, Failure> {
        let session = Session::open(&self.global, LIMIT).await?;
        let buckets = session.client().bucket_listing(bucket_type).allow_incomplete().await;
        let buckets = buckets.map_err(|error| Failure::from_error(error, Intent::Read, &session.names))?;
        Ok(buckets.found.iter().map(ToString::to_string).collect())
    }

    async fn indexes(&self, bucket: &str, bucket_type: BucketType) -> Result<Vec<String>, Failure> {
        let Ok(bucket) = bucket.parse::<BucketName>() else { return Ok(Vec::new()) };
        let session = Session::open(&self.global, LIMIT).await?;
        let indexes = session.bucket(&bucket.with_type(bucket_type)).indexes().await;
        Ok(indexes.iter().flatten().map(|index| index.name().to_owned()).collect())
    }

    async fn indexes_of_table(&self, table: &str) -> Result<Vec<String>, Failure> {
        let session = Session::open(&self.global, LIMIT).await?;
        let response = session.client().dynamodb("DescribeTable", &json!({ "TableName": table })).await;
        let response = response.map_err(|error| Failure::from_error(error, Intent::Read, &session.names))?;
        let lists = ["LocalSecondaryIndexes", "GlobalSecondaryIndexes"].map(|list| response["Table"][list].as_array());
        Ok(lists
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|index| Some(index["IndexName"].as_str()?.to_owned()))
            .collect())
    }

    /// Members and other nodes that run.
    async fn nodes(&self) -> Result<Vec<String>, Failure> {
        let (_, view) = connect(&self.global, LIMIT).await?;
        let members = view.layout.iter().flat_map(|layout| layout.members()).map(|member| member.name.to_string());
        let seen = view.peers.iter().filter(|peer| peer.alive).map(|peer| peer.name.to_string());
        let mut names: Vec<String> = members.chain(seen).collect();
        names.sort_by_key(|name| natural(name));
        names.dedup();
        Ok(names)
    }

    async fn users(&self) -> Result<Vec<String>, Failure> {
        Ok(accounts(&self.global, LIMIT).await?.users.iter().map(|user| user.name.to_string()).collect())
    }

    async fn roles(&self) -> Result<Vec<String>, Failure> {
        Ok(accounts(&self.global, LIMIT).await?.roles.iter().map(|role| role.name.to_string()).collect())
    }

    /// Offers only keys that can be typed.
    async fn keys(&self, bucket: &str, bucket_type: BucketType, word: &str) -> Result<Vec<String>, Failure> {
        let Ok(bucket) = bucket.parse::<BucketName>() else { return Ok(Vec::new()) };
        let session = Session::open(&self.global, LIMIT).await?;
        let failed = |error| session.failure(error, Intent::Read);
        let bucket = session.bucket(&bucket.with_type(bucket_type));
        let page = bucket.keys().allow_incomplete().prefix(word.to_owned()).limit(MOST_KEYS).await.map_err(failed)?;
        Ok(page.keys.iter().filter_map(|key| as_typed(key)).collect())
    }

    /// Each listing skips the rest of the last group, because one group can fill many pages. The session's deadline ends the
    /// search.
    async fn groups(&self, bucket: &str, bucket_type: BucketType, word: &str) -> Result<Vec<String>, Failure> {
        let Ok(bucket) = bucket.parse::<BucketName>() else { return Ok(Vec::new()) };
        let (session, bucket) = (Session::open(&self.global, LIMIT).await?, bucket.with_type(bucket_type));
        let listing = || session.bucket(&bucket).keys().allow_incomplete().prefix(word.to_owned()).limit(MOST_KEYS);
        let (mut groups, mut request) = (Vec::<String>::new(), listing());
        while groups.len() < MOST_KEYS {
            let Ok(page) = request.await else { break };
            groups.extend(page.keys.iter().filter_map(|key| as_typed(group_of(key)?)));
            groups.dedup();
            let Some(last) = page.next else { break };
            let end_of_group = group_of(&last).map(|group| Bytes::from([group, b"/\xff".as_slice()].concat()));
            request = listing().after(end_of_group.unwrap_or_default().max(last));
        }
        Ok(groups)
    }
}

/// None for bytes that cannot be typed.
fn as_typed(bytes: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(bytes).ok()?;
    (!text.chars().any(starling_admin::blob::controls_display)).then(|| text.to_owned())
}

fn group_of(key: &[u8]) -> Option<&[u8]> {
    key.iter().position(|byte| *byte == b'/').map(|end| &key[..end])
}

impl Complete for Completer {
    type Candidate = Pair;

    fn complete(&self, line: &str, pos: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        if let Some(Slot { table, word, start }) = statement::slot_at_end_of(&line[..pos]) {
            let wanted = table.map_or(Wanted::Buckets, |table| Wanted::IndexesOfTable(table.to_owned()));
            let pair = |display: String| Pair { replacement: statement::quoted(&display), display };
            return Ok((start, self.offers(wanted, BucketType::Tables, word).into_iter().map(pair).collect()));
        }
        let Cursor { before, word, start } = Cursor::at_end_of(&line[..pos]);
        let before = self.bucket.add_to(before).unwrap_or_default();
        let offers = self.offers(wanted(&before, &word), type_among(&before), &word);
        let is_only = offers.len() == 1;
        let pair = |display: String| {
            let quoted = shlex::try_quote(&display).map_or_else(|_| display.clone(), Into::into);
            Pair { replacement: if is_only { format!("{quoted} ") } else { quoted }, display }
        };
        Ok((start, offers.into_iter().map(pair).collect()))
    }
}

impl Hinter for Completer {
    type Hint = String;
}

impl Highlighter for Completer {}
impl Validator for Completer {}
impl Helper for Completer {}

/// The text before the cursor.
#[derive(Debug, Default, PartialEq, Eq)]
struct Cursor {
    /// The complete words.
    before: Vec<String>,
    /// The last word, without its quotes.
    word: String,
    /// The start of the last word in the line, with its quote.
    start: usize,
}

impl Cursor {
    /// Splits the line like a POSIX shell. A quote may still be open.
    fn at_end_of(line: &str) -> Cursor {
        let (mut cursor, mut quote, mut escaped, mut inside) = (Cursor::default(), None, false, false);
        for (at, c) in line.char_indices() {
            if !inside && !c.is_whitespace() {
                (inside, cursor.start) = (true, at);
            }
            match (quote, c) {
                _ if escaped => {
                    cursor.word.push(c);
                    escaped = false;
                }
                (None | Some('"'), '\\') => escaped = true,
                (Some(open), c) if c == open => quote = None,
                (None, '\'' | '"') => quote = Some(c),
                (None, c) if c.is_whitespace() => {
                    if inside {
                        cursor.before.push(std::mem::take(&mut cursor.word));
                    }
                    (inside, cursor.start) = (false, line.len());
                }
                (_, c) => cursor.word.push(c),
            }
        }
        if !inside {
            cursor.start = line.len();
        }
        cursor
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Wanted {
    Names(Vec<String>),
    Buckets,
    BucketsOfAllTypes,
    KeysOf(String),
    GroupsOf(String),
    IndexesOf(String),
    IndexesOfTable(String),
    Nodes,
    LocalNodes,
    Users,
    Roles,
    Nothing,
}

fn wanted(before: &[String], word: &str) -> Wanted {
    if before == ["use"] {
        return Wanted::BucketsOfAllTypes;
    }
    let all = Cli::command();
    let mut command = &all;
    let mut others = before;
    while let Some((name, rest)) = others.split_first()
        && let Some(found) = command.find_subcommand(name)
    {
        (command, others) = (found, rest);
    }
    if word.starts_with('-') {
        let options = command.get_arguments().chain(all.get_arguments()).filter_map(|argument| argument.get_long());
        return Wanted::Names(options.map(|option| format!("--{option}")).collect());
    }
    if command.has_subcommands() {
        let names = visible_subcommands(command).map(|sub| sub.get_name().to_owned());
        let own = SHELL_COMMANDS.iter().filter(|_| before.is_empty()).map(|own| (*own).to_owned());
        return Wanted::Names(names.chain(own).filter(|name| name != "shell").collect());
    }
    let name = command.get_name();
    let has_key = WITH_KEYS.contains(&name) || has_key_subcommands(&before[0]);
    let has_index = WITH_INDEXES.contains(&before[0].as_str());
    let is_type = |at: usize| at > 0 && others[at - 1] == "--type";
    let positional = others.iter().enumerate().filter(|(at, word)| !word.starts_with('-') && !is_type(*at));
    let words: Vec<&String> = positional.map(|(_, word)| word).collect();
    let follows_bucket_flag = others.last().is_some_and(|flag| matches!(flag.as_str(), "--bucket" | "--into"));
    match words[..] {
        _ if follows_bucket_flag => Wanted::Buckets,
        _ if is_type(others.len()) => Wanted::Names(types_of(command)),
        _ if WITH_KEY_FLAGS.contains(&name) => wanted_after_key_flag(others),
        [] if has_key || has_index || WITH_BUCKETS.contains(&name) || WITH_GROUPS.contains(&name) => Wanted::Buckets,
        [bucket] if WITH_GROUPS.contains(&name) => Wanted::GroupsOf(bucket.clone()),
        [bucket] if has_index && name != "list" => Wanted::IndexesOf(bucket.clone()),
        [bucket] if has_key => Wanted::KeysOf(bucket.clone()),
        _ if is_next(command, words.len(), &["USER"]) => Wanted::Users,
        _ if is_next(command, words.len(), &["ROLE"]) => Wanted::Roles,
        _ if is_next(command, words.len(), &NODE_ARGUMENTS) => {
            if before[0] == "local" {
                Wanted::LocalNodes
            } else {
                Wanted::Nodes
            }
        }
        _ => Wanted::Nothing,
    }
}

fn wanted_after_key_flag(before: &[String]) -> Wanted {
    let names_key = |word: &str| word.strip_prefix("--").is_some_and(|name| KEY_FLAGS.contains(&name));
    match before {
        [.., flag] if names_key(flag) => Wanted::Buckets,
        [.., flag, bucket] if names_key(flag) => Wanted::KeysOf(bucket.clone()),
        _ => Wanted::Nothing,
    }
}

/// The values that the command's `--type` takes.
fn types_of(command: &clap::Command) -> Vec<String> {
    let flags = command.get_arguments().filter(|argument| argument.get_long() == Some("type"));
    flags.flat_map(clap::Arg::get_possible_values).map(|value| value.get_name().to_owned()).collect()
}

/// The bucket type that `--type` or the command names.
fn type_among(words: &[String]) -> BucketType {
    // In these commands, any `--type` so far belongs to an earlier key.
    if words.first().is_some_and(|command| WITH_KEY_FLAGS.contains(&command.as_str())) {
        return BucketType::Strict;
    }
    let apart = words.iter().skip_while(|word| *word != "--type").nth(1).or(words.first()).map(String::as_str);
    let joined = words.iter().find_map(|word| word.strip_prefix("--type="));
    let has_groups = words.first().is_some_and(|command| WITH_GROUPS.contains(&command.as_str()));
    let default = if has_groups { BucketType::Ordered } else { BucketType::Default };
    joined.or(apart).and_then(|name| type_of_command(name).or_else(|| name.parse().ok())).unwrap_or(default)
}

/// Whether the next argument has one of these names. `others`: the number of arguments before it.
fn is_next(command: &clap::Command, others: usize, wanted: &[&str]) -> bool {
    let positionals: Vec<&clap::Arg> = command.get_positionals().collect();
    // The last argument may be repeated.
    let next = positionals.get(others).or(positionals.last()).copied();
    next.and_then(clap::Arg::get_value_names)
        .is_some_and(|names| names.iter().any(|name| wanted.contains(&name.as_str())))
}

fn local_nodes() -> Vec<String> {
    let view = LocalCluster::default_dir().and_then(ClusterView::read);
    view.map(|view| view.names().iter().map(ToString::to_string).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(line: &str) -> (Vec<String>, String, usize) {
        let Cursor { before, word, start } = Cursor::at_end_of(line);
        (before, word, start)
    }

    fn at(line: &str) -> Wanted {
        let Cursor { before, word, .. } = Cursor::at_end_of(line);
        wanted(&before, &word)
    }

    #[test]
    fn a_word_with_an_open_quote_is_completed() {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        assert_eq!(cursor(""), (words(&[]), String::new(), 0));
        assert_eq!(cursor("get ca"), (words(&["get"]), "ca".to_owned(), 4));
        assert_eq!(cursor("get carts "), (words(&["get", "carts"]), String::new(), 10));
        assert_eq!(cursor("get carts 'it is"), (words(&["get", "carts"]), "it is".to_owned(), 10));
        assert_eq!(cursor(r#"put "a \"b" c\ d"#), (words(&["put", "a \"b"]), "c d".to_owned(), 12));
        assert_eq!(cursor("get '' "), (words(&["get", ""]), String::new(), 7));
    }

    #[test]
    fn buckets_and_keys_are_completed_within_their_type() {
        let views = || Wanted::KeysOf("views".to_owned());
        for (line, expected, bucket_type) in [
            ("get views ", views(), BucketType::Default),
            ("get --type strict views ", views(), BucketType::Strict),
            ("locks show job --bucket ", Wanted::Buckets, BucketType::Locks),
            ("range ", Wanted::Buckets, BucketType::Ordered),
            ("delete-range --type ordered-strict b ", Wanted::GroupsOf("b".to_owned()), BucketType::OrderedStrict),
            ("index create ", Wanted::Buckets, BucketType::Default),
            ("query --type strict b ", Wanted::IndexesOf("b".to_owned()), BucketType::Strict),
            ("transact --delete b k --type ordered-strict --add views ", views(), BucketType::Strict),
            ("transact --put views home ", Wanted::Nothing, BucketType::Strict),
            ("snapshot --get b k --get ", Wanted::Buckets, BucketType::Strict),
            ("sets remove ", Wanted::Buckets, BucketType::Sets),
            ("counters add views ", views(), BucketType::Counters),
            ("keys --type maps ", Wanted::Buckets, BucketType::Maps),
            ("locate --type=counters views ", views(), BucketType::Counters),
        ] {
            assert_eq!((at(line), type_among(&cursor(line).0)), (expected, bucket_type), "{line}");
        }
        assert!(matches!(at("keys views --type "), Wanted::Names(types) if types.contains(&"maps".to_owned())));
    }

    #[test]
    fn completions_depend_on_the_position() {
        let Wanted::Names(commands) = at("ge") else { panic!("a command") };
        assert!(commands.contains(&"get".to_owned()) && commands.contains(&"set".to_owned()));
        assert!(!commands.contains(&"shell".to_owned()));
        assert_eq!(at("get "), Wanted::Buckets);
        assert_eq!((at("restore dir "), at("restore dir --bucket ca")), (Wanted::Nothing, Wanted::Buckets));
        assert_eq!(at("get --r one car"), Wanted::KeysOf("one".to_owned()), "options usually come last");
        assert_eq!(at("put carts al"), Wanted::KeysOf("carts".to_owned()));
        assert_eq!(at("put carts alice "), Wanted::Nothing);
        assert_eq!(at("node info n"), Wanted::Nodes);
        assert_eq!(at("cluster leave n1 "), Wanted::Nodes);
        assert_eq!(at("cluster replace n1 "), Wanted::Nodes);
        assert!(matches!(at("local re"), Wanted::Names(names) if !names.contains(&"relay".to_owned())));
        assert_eq!(at("local kill "), Wanted::LocalNodes);
        assert_eq!((at("user grant "), at("user grant alice ")), (Wanted::Users, Wanted::Roles));
        assert_eq!(at("cluster zone "), Wanted::Nothing);
        let Wanted::Names(options) = at("put carts alice x --if") else { panic!("options") };
        assert!(options.contains(&"--if-absent".to_owned()) && options.contains(&"--output".to_owned()));
        let Wanted::Names(changes) = at("cluster st") else { panic!("subcommands") };
        assert!(changes.contains(&"status".to_owned()) && !changes.contains(&"set".to_owned()));
    }
}
