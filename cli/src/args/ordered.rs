//! Flags whose order matters, as in `find`. clap's derive macros keep only the order within each flag.

use std::marker::PhantomData;
use std::os::unix::ffi::OsStrExt as _;

use bytes::Bytes;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use crate::args::bytes_parser;

/// The ordered flags of a command, each declared with [`flag`].
pub trait FlagSet {
    fn flags() -> Vec<Arg>;
}

/// The flags of `S`, in the order of the command line.
#[derive(Debug)]
pub struct OrderedFlags<S> {
    pub given: Vec<Flag>,
    set: PhantomData<S>,
}

#[derive(Debug)]
pub struct Flag {
    /// Without the dashes.
    pub name: String,
    /// As many as were declared. A flag without values has one placeholder.
    pub values: Vec<Bytes>,
}

/// Only a number may begin with `-`. Otherwise a flag that lacks a value would swallow the next flag.
pub fn flag(name: &'static str, values: &'static [&'static str], help: &'static str) -> Arg {
    let flag = Arg::new(name).long(name).help(help).action(ArgAction::Append).value_parser(bytes_parser());
    match values.len() {
        // clap records the positions of values only.
        0 => flag.num_args(0).default_missing_value("true"),
        count => flag.num_args(count).value_names(values.iter().copied()).allow_negative_numbers(true),
    }
}

impl<S: FlagSet> Args for OrderedFlags<S> {
    fn augment_args(command: Command) -> Command {
        command.args(S::flags())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<S: FlagSet> FromArgMatches for OrderedFlags<S> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = Vec::new();
        for declared in S::flags() {
            let name = declared.get_id().as_str();
            let mut positions = matches.indices_of(name).into_iter().flatten();
            for words in matches.get_raw_occurrences(name).into_iter().flatten() {
                let values: Vec<Bytes> = words.map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
                given.push((positions.nth(values.len() - 1), Flag { name: name.to_owned(), values }));
            }
        }
        given.sort_by_key(|(position, _)| *position);
        Ok(OrderedFlags { given: given.into_iter().map(|(_, flag)| flag).collect(), set: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
