//! The condition of a `WHERE` clause.
//!
//! ```text
//! condition   = conjunction { OR conjunction }
//! conjunction = factor { AND factor }
//! factor      = NOT factor | "(" condition ")" | function "(" operands ")" | operand [ test ]
//! test        = comparator operand | [ NOT ] BETWEEN operand AND operand | IS [ NOT ] ( MISSING | type )
//!             | [ NOT ] IN ( "[" operands "]" | "(" operands ")" | "?" )
//! ```

use super::{Parser, Result};
use crate::expression::Operator;
use crate::partiql::Place;
use crate::partiql::render::Renderer;
use crate::partiql::syntax::{Predicate, Term, Test};
use crate::value::Value;

const COMPARATORS: [(&str, Operator); 7] = [
    ("=", Operator::Equal),
    ("<>", Operator::NotEqual),
    ("!=", Operator::NotEqual),
    ("<", Operator::Less),
    ("<=", Operator::AtMost),
    (">", Operator::Greater),
    (">=", Operator::AtLeast),
];
const FUNCTIONS: [Operator; 5] =
    [Operator::BeginsWith, Operator::Contains, Operator::HasType, Operator::Exists, Operator::NotExists];
/// DynamoDB's tags of types.
const TAGS: [&str; 10] = ["NULL", "BOOL", "S", "N", "B", "L", "M", "SS", "NS", "BS"];
/// PartiQL's other names of types, each with its tag.
const TYPES: [(&str, &str); 9] = [
    ("NUMBER", "N"),
    ("STRING", "S"),
    ("DECIMAL", "N"),
    ("NUMERIC", "N"),
    ("BOOLEAN", "BOOL"),
    ("BLOB", "B"),
    ("LIST", "L"),
    ("STRUCT", "M"),
    ("TUPLE", "M"),
];

impl Parser<'_> {
    pub(super) fn condition(&mut self) -> Result<Predicate> {
        let conjunction = |parser: &mut Self| Ok(joined(parser.separated("AND", Self::factor)?, Predicate::And));
        Ok(joined(self.separated("OR", conjunction)?, Predicate::Or))
    }

    fn factor(&mut self) -> Result<Predicate> {
        let place = self.place();
        if self.accept("NOT") {
            return self.nested(Self::factor).map(|factor| negated(factor, true));
        }
        if self.accept("(") {
            let condition = self.nested(Self::condition)?;
            return self.require(")").map(|()| condition);
        }
        if let Some(function) = FUNCTIONS.into_iter().find(|function| self.accept_call(function.name())) {
            let mut arguments = self.separated(",", Self::operand)?;
            self.require(")")?;
            return test(place, arguments.remove(0), function, arguments);
        }
        let subject = self.operand()?;
        self.test_of(place, subject)
    }

    fn test_of(&mut self, place: Place, subject: Term) -> Result<Predicate> {
        if let Some((_, comparator)) = COMPARATORS.into_iter().find(|(symbol, _)| self.accept(symbol)) {
            return test(place, subject, comparator, vec![self.operand()?]);
        }
        if self.accept("IS") {
            return self.type_test(place, subject);
        }
        let is_negated = self.accept("NOT");
        let (operator, arguments) = if self.accept("BETWEEN") {
            let low = self.operand()?;
            self.require("AND")?;
            (Operator::Between, vec![low, self.operand()?])
        } else if self.accept("IN") {
            let candidates = self.candidates()?;
            candidates.first().ok_or_else(|| place.mistake("IN needs at least one value"))?;
            (Operator::In, candidates)
        } else if self.token().is("LIKE") {
            return Err(self.place().mistake("Unsupported operator: LIKE; use begins_with or contains"));
        } else if !is_negated && matches!(subject, Term::Path(_) | Term::Value(Value::Bool(_))) {
            (Operator::Equal, vec![Term::Value(Value::Bool(true))])
        } else {
            return Err(self.unexpected("a comparator, BETWEEN, IN or IS"));
        };
        test(place, subject, operator, arguments).map(|test| negated(test, is_negated))
    }

    fn type_test(&mut self, place: Place, subject: Term) -> Result<Predicate> {
        let is_negated = self.accept("NOT");
        if self.accept("MISSING") {
            return test(place, subject, if is_negated { Operator::Exists } else { Operator::NotExists }, Vec::new());
        }
        let found = TAGS.map(|tag| (tag, tag)).into_iter().chain(TYPES).find(|(name, _)| self.accept(name));
        let (_, tag) = found.ok_or_else(|| self.unexpected("MISSING, NULL or a type such as STRING"))?;
        let tag = Term::Value(Value::Text(tag.to_owned()));
        test(place, subject, Operator::HasType, vec![tag]).map(|test| negated(test, is_negated))
    }

    fn candidates(&mut self) -> Result<Vec<Term>> {
        if let Some((_, close)) = [("[", "]"), ("(", ")")].into_iter().find(|(open, _)| self.accept(open)) {
            return self.until(close, Self::operand);
        }
        let place = self.place();
        match self.value()? {
            Value::List(list) => Ok(list.into_iter().map(Term::Value).collect()),
            Value::Set(set) => Ok(set.members().iter().cloned().map(Term::Value).collect()),
            _ => Err(place.malformed("expected a list, as in IN [1, 2]")),
        }
    }

    fn operand(&mut self) -> Result<Term> {
        let place = self.place();
        match self.term()? {
            Term::Binary(function, ..) => {
                Err(place.mistake(format_args!("Unsupported operator in a condition: {}", function.name())))
            }
            operand => Ok(operand),
        }
    }
}

fn test(place: Place, subject: Term, operator: Operator, arguments: Vec<Term>) -> Result<Predicate> {
    // An equality with a value is always valid. Skipping the check speeds up the statements that only name a key.
    let needs_check = !matches!((operator, arguments.as_slice()), (Operator::Equal, [Term::Value(_)]));
    let test = Predicate::Test(Test { place, subject, operator, arguments });
    if needs_check {
        Renderer::compile(&test).map_err(|error| place.mistake(error))?;
    }
    Ok(test)
}

fn negated(predicate: Predicate, is_negated: bool) -> Predicate {
    if is_negated { Predicate::Not(Box::new(predicate)) } else { predicate }
}

fn joined(mut parts: Vec<Predicate>, join: fn(Vec<Predicate>) -> Predicate) -> Predicate {
    if parts.len() == 1 { parts.remove(0) } else { join(parts) }
}
