//! Paths, values and calculations.
//!
//! ```text
//! term    = primary { ( "+" | "-" ) primary }
//! primary = value | path | "(" term ")" | size "(" path ")" | ( list_append | if_not_exists ) "(" term "," term ")"
//! path    = name { "." name | "[" ( digits | string ) "]" }
//! value   = "?" | string | [ "+" | "-" ] number | TRUE | FALSE | NULL
//!         | "[" values "]" | "<<" values ">>" | "{" string ":" value { "," … } "}"
//! ```

use std::collections::BTreeSet;

use super::{MAX_NESTING, Parser, Result};
use crate::json::shortened;
use crate::partiql::lexer::Kind;
use crate::partiql::syntax::{Function, Path, Spelling, Step, Term};
use crate::value::{Budget, Item, MAX_LEVELS, Set, Value, check_name};

const CONSTANTS: [(&str, Value); 3] =
    [("TRUE", Value::Bool(true)), ("FALSE", Value::Bool(false)), ("NULL", Value::Null)];

impl Parser<'_> {
    pub(super) fn term(&mut self) -> Result<Term> {
        let first = self.primary()?;
        self.continue_sum(first)
    }

    pub(super) fn path(&mut self) -> Result<Path> {
        let place = self.place();
        let is_quoted = self.token().kind == Kind::Name;
        let attribute = self.name("the name of an attribute")?;
        let spelling = match self.token() {
            next if next.is(".") => Spelling::Dotted,
            next if is_quoted && !next.is("[") => Spelling::Quoted,
            _ => Spelling::Other,
        };
        let mut path = Path { place, attribute, steps: Vec::new(), spelling };
        while path.steps.len() < MAX_LEVELS {
            if self.accept(".") {
                path.steps.push(Step::Name(self.name("the name of an attribute")?));
            } else if self.accept("[") {
                path.steps.push(self.subscript()?);
            } else {
                return Ok(path);
            }
        }
        Err(place.mistake(format_args!("A document path has too many nesting levels: the limit is {MAX_LEVELS}")))
    }

    pub(super) fn value(&mut self) -> Result<Value> {
        let place = self.place();
        let value = self.unchecked_value()?;
        Budget::of_operands().spend_on(&value, 0).map(|()| value).map_err(|error| place.mistake(error))
    }

    /// Each further operand nests the sum one level deeper.
    fn continue_sum(&mut self, left: Term) -> Result<Term> {
        let Some(sign) = [Function::Plus, Function::Minus].into_iter().find(|sign| self.accept(sign.name())) else {
            return Ok(left);
        };
        // The parser has left any parentheses in the left operand, but the operand's depth still counts.
        if left.depth() >= MAX_NESTING {
            return Err(self.too_deep());
        }
        self.nested(|parser| {
            let right = parser.primary()?;
            parser.continue_sum(Term::Binary(sign, Box::new(left), Box::new(right)))
        })
    }

    fn primary(&mut self) -> Result<Term> {
        let token = self.token();
        if self.accept("(") {
            let mut term = self.nested(Self::term)?;
            if let Term::Path(Path { spelling: spelling @ Spelling::Quoted, .. }) = &mut term {
                *spelling = Spelling::Other;
            }
            return self.require(")").map(|()| term);
        }
        if self.is_call() {
            return self.call();
        }
        if token.is("MISSING") {
            return Err(token.place.mistake("MISSING is not a value: use IS MISSING, or REMOVE"));
        }
        let is_name = token.kind == Kind::Word && !CONSTANTS.iter().any(|(word, _)| token.is(word));
        if is_name || token.kind == Kind::Name { self.path().map(Term::Path) } else { self.value().map(Term::Value) }
    }

    fn call(&mut self) -> Result<Term> {
        if self.accept_call("size") {
            let path = self.path()?;
            return self.require(")").map(|()| Term::Size(path));
        }
        let found = [Function::ListAppend, Function::IfNotExists].into_iter().find(|of| self.accept_call(of.name()));
        let function = found.ok_or_else(|| {
            let name = self.token();
            name.place.mistake(format_args!("The function {} is unknown, or not allowed here", shortened(name.text)))
        })?;
        let left = self.nested(Self::term)?;
        self.require(",")?;
        let right = self.nested(Self::term)?;
        self.require(")").map(|()| Term::Binary(function, Box::new(left), Box::new(right)))
    }

    fn subscript(&mut self) -> Result<Step> {
        let step = if self.token().kind == Kind::Text {
            Step::Name(self.entry_name()?)
        } else {
            let index = self.token().text.parse().map_err(|_| self.unexpected("a list index"))?;
            self.advance();
            Step::Index(index)
        };
        self.require("]").map(|()| step)
    }

    fn unchecked_value(&mut self) -> Result<Value> {
        let place = self.place();
        let element = |parser: &mut Self| parser.nested(Self::unchecked_value);
        if self.token().is("?") {
            let parameter = self.parameters.next().ok_or_else(|| self.parameter_mismatch("fewer"))?;
            self.advance();
            Ok(parameter)
        } else if self.token().kind == Kind::Text {
            Ok(Value::Text(self.advance().unquoted()))
        } else if self.accept("[") {
            self.until("]", element).map(Value::List)
        } else if self.accept("<<") {
            Set::new(self.until(">>", element)?).map(Value::Set).map_err(|error| place.mistake(error))
        } else if self.accept("{") {
            self.nested(Self::map).map(Value::Map)
        } else if let Some((_, constant)) = CONSTANTS.into_iter().find(|(word, _)| self.accept(word)) {
            Ok(constant)
        } else {
            self.number()
        }
    }

    fn map(&mut self) -> Result<Item> {
        let mut names = BTreeSet::new();
        let entries = self.until("}", |parser| {
            let place = parser.place();
            let name = parser.entry_name()?;
            if !names.insert(name.clone()) {
                return Err(place.mistake("This name appears twice in the map"));
            }
            parser.require(":")?;
            Ok((name, parser.unchecked_value()?))
        })?;
        Ok(Item::from_iter(entries))
    }

    fn entry_name(&mut self) -> Result<String> {
        let token = self.token();
        let is_value = token.kind == Kind::Text || token.is("?");
        let Some(Value::Text(name)) = is_value.then(|| self.unchecked_value()).transpose()? else {
            return Err(token.place.malformed("expected a name in single quotes"));
        };
        check_name(&name).map(|()| name).map_err(|error| token.place.mistake(error))
    }

    fn number(&mut self) -> Result<Value> {
        let sign = ["-", "+"].into_iter().find(|sign| self.accept(sign)).unwrap_or_default();
        if self.token().kind != Kind::Number {
            return Err(self.unexpected("a value; a string takes single quotes"));
        }
        let token = self.advance();
        format!("{sign}{}", token.text).parse().map(Value::Number).map_err(|error| token.place.mistake(error))
    }
}
