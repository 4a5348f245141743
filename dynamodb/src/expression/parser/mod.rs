//! Tokens, paths and placeholders, which all kinds of expression share. Keywords ignore case, but names of functions do not.
//!
//! ```text
//! projection = path { "," path }
//! path       = name { "." name | "[" digits "]" }
//! name       = word | "#" word
//! constant   = ":" word
//! ```

mod conditions;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

pub(super) use self::conditions::condition;
pub(super) use self::updates::update;
use super::Projection;
use super::path::{Path, Step};
use super::placeholders::Placeholders;
use super::symbols::{NameId, Symbols, ValueId};
use crate::json::shortened;
use crate::value::MAX_LEVELS;
use crate::{Error, Result};

const MAX_EXPRESSION_BYTES: usize = 4096;
const MAX_OPERATORS: usize = 300;

static RESERVED_WORDS: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| include_str!("reserved_words.txt").split_ascii_whitespace().collect());

pub(super) struct Parser<'a> {
    /// The next token. It is empty at the end.
    token: &'a str,
    /// The text after `token`.
    rest: &'a str,
    /// The bytes of the whole expression.
    length: usize,
    placeholders: &'a mut Placeholders,
    symbols: Symbols,
    /// The placeholders whose values are already in `symbols`.
    constants: BTreeMap<&'a str, ValueId>,
}

pub(super) fn projection(mut parser: Parser<'_>) -> Result<Projection> {
    let paths = parser.separated(Parser::path)?;
    Projection::new(parser.finish()?, paths)
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str, placeholders: &'a mut Placeholders) -> Result<Parser<'a>> {
        let length = text.len();
        if length > MAX_EXPRESSION_BYTES {
            return Err(Error::validation(format!(
                "Expression size has exceeded the limit of {MAX_EXPRESSION_BYTES} bytes: it is {length}"
            )));
        }
        let (token, rest) = split_token(text);
        if token.is_empty() {
            return Err(Error::validation("The expression can not be empty"));
        }
        Ok(Parser { token, rest, length, placeholders, symbols: Symbols::default(), constants: BTreeMap::new() })
    }

    fn finish(self) -> Result<Symbols> {
        if self.token.is_empty() { Ok(self.symbols) } else { Err(self.unexpected("the end of the expression")) }
    }

    /// One or more elements with commas between them.
    fn separated<T>(&mut self, mut element: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut all = vec![element(self)?];
        while self.accept(",") {
            all.push(element(self)?);
        }
        Ok(all)
    }

    fn path(&mut self) -> Result<Path> {
        let mut path = Path::of(self.name()?);
        while path.steps.len() < MAX_LEVELS {
            if self.accept(".") {
                path.steps.push(Step::Name(self.name()?));
            } else if self.accept("[") {
                let index = self.token.parse::<u32>().map_err(|_| self.unexpected("a list index"))?;
                self.advance();
                self.require("]")?;
                path.steps.push(Step::Index(index as usize));
            } else {
                return Ok(path);
            }
        }
        Err(Error::validation(format!("A document path has too many nesting levels: the limit is {MAX_LEVELS}")))
    }

    fn name(&mut self) -> Result<NameId> {
        let word = self.token;
        if word.starts_with('#') {
            self.advance();
            return Ok(self.symbols.add_name(self.placeholders.names.resolve(word)?));
        }
        if !word.starts_with(|first: char| first.is_ascii_alphabetic()) {
            return Err(self.unexpected("an attribute name"));
        }
        if self.is_call() {
            return Err(Error::validation(format!(
                "Invalid function name, or a function that is not allowed here: {}",
                shortened(word)
            )));
        }
        if RESERVED_WORDS.contains(word.to_ascii_uppercase().as_str()) {
            // awswrangler matches this text, and takes the rest of the message as the word.
            return Err(Error::validation(format!("Attribute name is a reserved keyword; reserved keyword: {word}")));
        }
        self.advance();
        Ok(self.symbols.add_name(word))
    }

    /// `None` if the next token is not the placeholder of a value.
    fn constant(&mut self) -> Result<Option<ValueId>> {
        let placeholder = self.token;
        if !placeholder.starts_with(':') {
            return Ok(None);
        }
        self.advance();
        let value = self.placeholders.values.resolve(placeholder)?;
        Ok(Some(*self.constants.entry(placeholder).or_insert_with(|| self.symbols.add_value(value.clone()))))
    }

    /// Consumes the name of the function and the opening parenthesis, if they come next.
    fn accept_call(&mut self, function: &str) -> bool {
        self.token == function && self.is_call() && self.accept(function) && self.accept("(")
    }

    fn is_call(&self) -> bool {
        split_token(self.rest).0 == "("
    }

    fn accept(&mut self, token: &str) -> bool {
        let is_next = self.token.eq_ignore_ascii_case(token);
        if is_next {
            self.advance();
        }
        is_next
    }

    fn require(&mut self, token: &str) -> Result<()> {
        if self.accept(token) { Ok(()) } else { Err(self.unexpected(&format!("{token:?}"))) }
    }

    fn advance(&mut self) {
        (self.token, self.rest) = split_token(self.rest);
    }

    /// The message leaves out the token, which may be a value that was written in place of a placeholder.
    fn unexpected(&self, expected: &str) -> Error {
        let position = self.length - self.rest.len() - self.token.len() + 1;
        Error::validation(format!("Syntax error at character {position}: expected {expected}"))
    }
}

fn check_operators(count: usize) -> Result<()> {
    if count > MAX_OPERATORS {
        return Err(Error::validation(format!(
            "The expression contains too many operators and functions: it has {count}, and the limit is {MAX_OPERATORS}"
        )));
    }
    Ok(())
}

pub(super) fn is_word_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// A token is a word, a placeholder, a comparator, or any other single character.
fn split_token(text: &str) -> (&str, &str) {
    let text = text.trim_ascii_start();
    let length = match text.chars().next() {
        None => 0,
        Some(first) if matches!(first, '#' | ':') || is_word_character(first) => {
            text.len() - text[1..].trim_start_matches(is_word_character).len()
        }
        Some(_) if matches!(text.get(..2), Some("<>" | "<=" | ">=")) => 2,
        Some(first) => first.len_utf8(),
    };
    text.split_at(length)
}
