//! The key condition of a query. It is parsed like any condition, and then has to be a conjunction of simple tests.

use super::check_type;
use super::condition::{Condition, Connective, Node, Operand, Operator, SCALAR_TAGS, Test};
use super::symbols::{Symbols, ValueId};
use crate::value::Value;
use crate::{Error, Result};

/// A global index has up to four attributes in its partition key, and four in its sort key.
const MAX_TESTS: usize = 8;

/// The values are strings, numbers or binaries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyTest {
    Equal(Value),
    Less(Value),
    AtMost(Value),
    Greater(Value),
    AtLeast(Value),
    /// Both bounds are included. They have the same type and are in order.
    Between(Value, Value),
    /// The prefix is not a number.
    BeginsWith(Value),
}

pub(super) fn tests_of(condition: &Condition) -> Result<Vec<(String, KeyTest)>> {
    let mut tests: Vec<(String, KeyTest)> = Vec::new();
    for node in &condition.nodes {
        let (name, test) = match node {
            Node::Test(test) => key_test(test, &condition.symbols)?,
            Node::Connective(Connective::And) => continue,
            Node::Connective(Connective::Or) => return Err(invalid_operator("OR")),
            Node::Connective(Connective::Not) => return Err(invalid_operator("NOT")),
        };
        if tests.len() == MAX_TESTS || tests.iter().any(|(other, _)| *other == name) {
            return Err(Error::validation("A query takes only one condition per key attribute"));
        }
        tests.push((name, test));
    }
    Ok(tests)
}

fn key_test(test: &Test, symbols: &Symbols) -> Result<(String, KeyTest)> {
    use Operand::{Attribute, Constant};

    let value = |id: &ValueId| {
        let value = symbols.value(*id);
        check_type("a key condition", Some(value.tag()), SCALAR_TAGS).map(|()| value.clone())
    };
    let (path, test) =
        match (&test.subject, test.operator, test.arguments.as_slice()) {
            (Attribute(path), Operator::Equal, [Constant(id)]) | (Constant(id), Operator::Equal, [Attribute(path)]) => {
                (path, KeyTest::Equal(value(id)?))
            }
            (Attribute(path), Operator::Less, [Constant(id)])
            | (Constant(id), Operator::Greater, [Attribute(path)]) => (path, KeyTest::Less(value(id)?)),
            (Attribute(path), Operator::AtMost, [Constant(id)])
            | (Constant(id), Operator::AtLeast, [Attribute(path)]) => (path, KeyTest::AtMost(value(id)?)),
            (Attribute(path), Operator::Greater, [Constant(id)])
            | (Constant(id), Operator::Less, [Attribute(path)]) => (path, KeyTest::Greater(value(id)?)),
            (Attribute(path), Operator::AtLeast, [Constant(id)])
            | (Constant(id), Operator::AtMost, [Attribute(path)]) => (path, KeyTest::AtLeast(value(id)?)),
            (Attribute(path), Operator::Between, [Constant(low), Constant(high)]) => {
                (path, KeyTest::Between(value(low)?, value(high)?))
            }
            (Attribute(path), Operator::BeginsWith, [Constant(id)]) => (path, KeyTest::BeginsWith(value(id)?)),
            _ => return Err(invalid_operator(test.operator.name())),
        };
    if !path.steps.is_empty() {
        return Err(Error::validation("A key condition cannot test nested attributes"));
    }
    Ok((symbols.name(path.attribute).to_owned(), test))
}

fn invalid_operator(name: &str) -> Error {
    Error::validation(format!(
        "Invalid operator or operands in a key condition: {name}. Compare a key attribute with values by =, <, <=, >, >=, \
         BETWEEN or begins_with, and join the tests with AND"
    ))
}
