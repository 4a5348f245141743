//! Conditions and filters. Evaluation never fails: a test of a missing attribute or of the wrong type is false, except
//! that `<>` is true.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use starling_core::index::Attributes;

use super::check_type;
use super::path::Path;
use super::symbols::{Symbols, ValueId};
use crate::json::shortened;
use crate::value::{Item, Number, Value};
use crate::{Error, Result};

pub(super) const CONNECTIVES: [(&str, Connective); 2] = [("AND", Connective::And), ("OR", Connective::Or)];
pub(super) const SCALAR_TAGS: &[&str] = &["S", "N", "B"];
const TAGS: &[&str] = &["S", "N", "B", "SS", "NS", "BS", "BOOL", "NULL", "L", "M"];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub(super) symbols: Symbols,
    /// In postfix order.
    pub(super) nodes: Vec<Node>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Node {
    Test(Test),
    Connective(Connective),
}

/// In the order of rising precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Connective {
    Or,
    And,
    Not,
}

/// In `a BETWEEN :low AND :high`, the subject is `a` and the bounds are the arguments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Test {
    pub subject: Operand,
    pub operator: Operator,
    pub arguments: Vec<Operand>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operator {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Between,
    In,
    Exists,
    NotExists,
    HasType,
    BeginsWith,
    Contains,
    /// Only in legacy parameters. Unlike `NOT contains(…)`, it is false for a missing attribute.
    NotContains,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Operand {
    Constant(ValueId),
    Attribute(Path),
    Size(Path),
}

impl Condition {
    /// Pass an empty item for a missing one.
    pub fn holds(&self, item: &Item) -> bool {
        let mut stack: Vec<bool> = Vec::new();
        for node in &self.nodes {
            let mut pop = || stack.pop().unwrap_or(false);
            let result = match node {
                Node::Test(test) => test.holds(&self.symbols, item),
                Node::Connective(Connective::Or) => [pop(), pop()] != [false, false],
                Node::Connective(Connective::And) => [pop(), pop()] == [true, true],
                Node::Connective(Connective::Not) => !pop(),
            };
            stack.push(result);
        }
        stack == [true]
    }

    /// The top-level attribute of each path.
    pub fn attributes(&self) -> impl Iterator<Item = &str> {
        let tests = self.nodes.iter().filter_map(|node| match node {
            Node::Test(test) => Some(test),
            Node::Connective(_) => None,
        });
        tests.flat_map(Test::operands).filter_map(|operand| match operand {
            Operand::Constant(_) => None,
            Operand::Attribute(path) | Operand::Size(path) => Some(self.symbols.name(path.attribute)),
        })
    }

    /// The size of the condition's values, each counted once.
    pub fn value_bytes(&self) -> usize {
        self.symbols.value_bytes()
    }
}

impl Node {
    /// The number of operators and functions.
    pub fn operators(&self) -> usize {
        match self {
            Node::Test(test) => 1 + test.operands().filter(|operand| matches!(operand, Operand::Size(_))).count(),
            Node::Connective(_) => 1,
        }
    }
}

impl Test {
    /// Refuses a test that is wrong for every item.
    pub fn check(&self, symbols: &Symbols) -> Result<()> {
        let name = self.operator.name();
        if !self.operator.takes(self.arguments.len()) {
            return Err(Error::validation(format!("Incorrect number of operands for {name}")));
        }
        if let Operand::Attribute(path) = &self.subject
            && self.arguments.contains(&self.subject)
        {
            let attribute = shortened(symbols.name(path.attribute));
            return Err(Error::validation(format!(
                "The first operand must be distinct from the others: {name} compares {attribute} with itself"
            )));
        }
        let allow =
            |tags: &[&str]| self.operands().try_for_each(|operand| check_type(name, operand.tag(symbols), tags));
        match self.operator {
            Operator::Equal | Operator::NotEqual | Operator::In | Operator::Contains | Operator::NotContains => Ok(()),
            Operator::Less | Operator::AtMost | Operator::Greater | Operator::AtLeast => allow(SCALAR_TAGS),
            Operator::Between => allow(SCALAR_TAGS).and_then(|()| self.check_bounds(symbols)),
            Operator::BeginsWith => allow(&["S", "B"]),
            Operator::HasType => self.arguments[0].check_type_name(symbols),
            Operator::Exists | Operator::NotExists if matches!(self.subject, Operand::Attribute(_)) => Ok(()),
            Operator::Exists | Operator::NotExists => {
                Err(Error::validation(format!("{name} requires a document path")))
            }
        }
    }

    fn check_bounds(&self, symbols: &Symbols) -> Result<()> {
        let [Operand::Constant(low), Operand::Constant(high)] = self.arguments.as_slice() else { return Ok(()) };
        match symbols.value(*low).compare(symbols.value(*high)) {
            None => Err(Error::validation("The bounds of BETWEEN must have the same data type")),
            Some(Ordering::Greater) => Err(Error::validation("The upper bound of BETWEEN is below its lower bound")),
            Some(Ordering::Less | Ordering::Equal) => Ok(()),
        }
    }

    fn operands(&self) -> impl Iterator<Item = &Operand> {
        [&self.subject].into_iter().chain(&self.arguments)
    }

    fn holds(&self, symbols: &Symbols, item: &Item) -> bool {
        let Some(subject) = self.subject.evaluate(symbols, item) else {
            return matches!(self.operator, Operator::NotEqual | Operator::NotExists);
        };
        let argument = |at: usize| self.arguments.get(at).and_then(|operand| operand.evaluate(symbols, item));
        let equals = |at: usize| argument(at).is_some_and(|value| value == subject);
        let order = |at: usize| argument(at).and_then(|value| subject.compare(&value));
        match self.operator {
            Operator::Equal => equals(0),
            Operator::NotEqual => !equals(0),
            Operator::Less => order(0).is_some_and(Ordering::is_lt),
            Operator::AtMost => order(0).is_some_and(Ordering::is_le),
            Operator::Greater => order(0).is_some_and(Ordering::is_gt),
            Operator::AtLeast => order(0).is_some_and(Ordering::is_ge),
            Operator::Between => order(0).is_some_and(Ordering::is_ge) && order(1).is_some_and(Ordering::is_le),
            Operator::In => (0..self.arguments.len()).any(equals),
            Operator::Exists => true,
            Operator::NotExists => false,
            Operator::HasType => matches!(argument(0).as_deref(), Some(Value::Text(tag)) if tag == subject.tag()),
            Operator::BeginsWith => argument(0).is_some_and(|prefix| subject.begins_with(&prefix)),
            Operator::Contains => argument(0).is_some_and(|part| contains(&subject, &part)),
            Operator::NotContains => argument(0).is_some_and(|part| !contains(&subject, &part)),
        }
    }
}

impl Operator {
    pub fn name(self) -> &'static str {
        match self {
            Operator::Equal => "=",
            Operator::NotEqual => "<>",
            Operator::Less => "<",
            Operator::AtMost => "<=",
            Operator::Greater => ">",
            Operator::AtLeast => ">=",
            Operator::Between => "BETWEEN",
            Operator::In => "IN",
            Operator::Exists => "attribute_exists",
            Operator::NotExists => "attribute_not_exists",
            Operator::HasType => "attribute_type",
            Operator::BeginsWith => "begins_with",
            Operator::Contains => "contains",
            Operator::NotContains => "NOT_CONTAINS",
        }
    }

    fn takes(self, arguments: usize) -> bool {
        match self {
            Operator::Exists | Operator::NotExists => arguments == 0,
            Operator::Between => arguments == 2,
            Operator::In => arguments > 0,
            _ => arguments == 1,
        }
    }
}

impl Operand {
    /// `None` if the type depends on the item.
    fn tag(&self, symbols: &Symbols) -> Option<&'static str> {
        match self {
            Operand::Constant(id) => Some(symbols.value(*id).tag()),
            Operand::Attribute(_) => None,
            Operand::Size(_) => Some("N"),
        }
    }

    fn check_type_name(&self, symbols: &Symbols) -> Result<()> {
        check_type(Operator::HasType.name(), self.tag(symbols), &["S"])?;
        match self.evaluate(symbols, &Item::default()).as_deref() {
            Some(Value::Text(tag)) if TAGS.contains(&tag.as_str()) => Ok(()),
            _ => Err(Error::validation(format!(
                "Invalid attribute type name: pass one of {} as a value",
                TAGS.join(", ")
            ))),
        }
    }

    fn evaluate<'a>(&self, symbols: &'a Symbols, item: &'a Item) -> Option<Cow<'a, Value>> {
        match self {
            Operand::Constant(id) => Some(Cow::Borrowed(symbols.value(*id))),
            Operand::Attribute(path) => path.find(symbols, item).map(Cow::Borrowed),
            Operand::Size(path) => length_of(path.find(symbols, item)?).map(Cow::Owned),
        }
    }
}

/// The function `size`. DynamoDB measures a string in UTF-16 code units here.
pub(crate) fn length_of(value: &Value) -> Option<Value> {
    let length = match value {
        Value::Text(text) => text.encode_utf16().count(),
        Value::Binary(bytes) => bytes.len(),
        Value::List(list) => list.len(),
        Value::Map(map) => map.len(),
        Value::Set(set) => set.members().len(),
        Value::Number(_) | Value::Bool(_) | Value::Null => return None,
    };
    Some(Value::Number(Number::from(length as u64)))
}

fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Text(whole), Value::Text(part)) => whole.contains(part.as_str()),
        // A search in text takes linear time. Comparing all windows of the bytes would take quadratic time.
        (Value::Binary(whole), Value::Binary(part)) => {
            part.len() <= whole.len() && Attributes::text_of(whole).contains(Attributes::text_of(part).as_str())
        }
        (Value::Set(set), _) => set.contains(part),
        (Value::List(list), _) => list.contains(part),
        _ => false,
    }
}
