//! Parses a statement by recursive descent. Keywords and functions ignore case, but names do not. No word is reserved
//! unless it would be ambiguous.

mod conditions;
mod statements;
mod terms;

use std::fmt;

use super::lexer::{Kind, Token, tokens};
use super::{Mistake, Place, Statement};
use crate::value::{Value, check_name};

const MAX_STATEMENT_CHARACTERS: usize = 8192;
/// Bounds the recursion of the parser, and of everything that walks its result.
const MAX_NESTING: usize = 64;

type Result<T> = std::result::Result<T, Mistake>;

struct Parser<'a> {
    tokens: Vec<Token<'a>>,
    next: usize,
    parameters: std::vec::IntoIter<Value>,
    nesting: usize,
}

impl Statement {
    /// `parameters` has one value for each `?`.
    ///
    /// # Errors
    /// The statement is too long, or is wrong for every table.
    pub fn parse(text: &str, parameters: Vec<Value>) -> Result<Statement> {
        if let Some((end, _)) = text.char_indices().nth(MAX_STATEMENT_CHARACTERS) {
            return Err(Place::START.after(&text[..end]).mistake(format_args!(
                "The statement is longer than {MAX_STATEMENT_CHARACTERS} characters: pass large values as parameters"
            )));
        }
        let mut parser = Parser { tokens: tokens(text)?, next: 0, parameters: parameters.into_iter(), nesting: 0 };
        let statement = parser.statement()?;
        parser.accept(";");
        if parser.token().kind != Kind::End {
            return Err(parser.unexpected("the end of the statement"));
        }
        match parser.parameters.len() {
            0 => Ok(statement),
            _ => Err(parser.parameter_mismatch("more")),
        }
    }
}

impl<'a> Parser<'a> {
    fn token(&self) -> Token<'a> {
        self.tokens[self.next]
    }

    fn place(&self) -> Place {
        self.token().place
    }

    /// Consumes one token, but never moves past the last token.
    fn advance(&mut self) -> Token<'a> {
        let token = self.token();
        self.next = (self.next + 1).min(self.tokens.len() - 1);
        token
    }

    fn accept(&mut self, expected: &str) -> bool {
        let is_next = self.token().is(expected);
        if is_next {
            self.advance();
        }
        is_next
    }

    fn require(&mut self, expected: &str) -> Result<()> {
        if self.accept(expected) { Ok(()) } else { Err(self.unexpected(format_args!("`{expected}`"))) }
    }

    fn is_call(&self) -> bool {
        self.token().kind == Kind::Word && self.tokens[self.next + 1].is("(")
    }

    /// Consumes the name of the function and the opening parenthesis, if they come next.
    fn accept_call(&mut self, function: &str) -> bool {
        self.is_call() && self.accept(function) && self.accept("(")
    }

    /// One or more elements.
    fn separated<T>(&mut self, separator: &str, mut element: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut all = vec![element(self)?];
        while self.accept(separator) {
            all.push(element(self)?);
        }
        Ok(all)
    }

    /// Zero or more elements with commas between them, and the closing symbol.
    fn until<T>(&mut self, close: &str, element: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        if self.accept(close) {
            return Ok(Vec::new());
        }
        let all = self.separated(",", element)?;
        self.require(close).map(|()| all)
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.nesting == MAX_NESTING {
            return Err(self.too_deep());
        }
        self.nesting += 1;
        let parsed = parse(self);
        self.nesting -= 1;
        parsed
    }

    fn too_deep(&self) -> Mistake {
        self.place().mistake(format_args!("The statement is nested too deeply: the limit is {MAX_NESTING} levels"))
    }

    fn name(&mut self, expected: &str) -> Result<String> {
        if !matches!(self.token().kind, Kind::Word | Kind::Name) {
            return Err(self.unexpected(expected));
        }
        let token = self.advance();
        let name = token.unquoted();
        check_name(&name).map(|()| name).map_err(|error| token.place.mistake(error))
    }

    fn unexpected(&self, expected: impl fmt::Display) -> Mistake {
        self.place().malformed(format_args!("expected {expected}"))
    }

    fn parameter_mismatch(&self, more_or_fewer: &str) -> Mistake {
        self.place().mistake(format_args!(
            "Number of parameters in request and statement don't match: there are {more_or_fewer} parameters than `?`"
        ))
    }
}
