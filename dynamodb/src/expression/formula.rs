//! The right side of an assignment in `SET`.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::path::Path;
use super::symbols::{Symbols, ValueId};
use crate::value::{Budget, Item, Number, Value};
use crate::{Error, Result};

/// Instructions in postfix order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Formula(pub Vec<Instruction>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Instruction {
    Constant(ValueId),
    Attribute(Path),
    /// Its operand is the fallback.
    IfNotExists(Path),
    ListAppend,
    Plus,
    Minus,
}

/// An intermediate result. It only borrows lists, so that nested calls of `list_append` copy nothing before the size is known.
enum Partial<'a> {
    Whole(Cow<'a, Value>),
    Concatenation(Vec<&'a [Value]>),
}

impl Formula {
    /// The type of the last instruction's result, or `None` if it depends on the item.
    pub fn tag(&self, symbols: &Symbols) -> Option<&'static str> {
        match self.0.last()? {
            Instruction::Constant(id) => Some(symbols.value(*id).tag()),
            Instruction::Attribute(_) | Instruction::IfNotExists(_) => None,
            Instruction::ListAppend => Some("L"),
            Instruction::Plus | Instruction::Minus => Some("N"),
        }
    }

    /// Spends the budget before it copies the result.
    pub fn evaluate(&self, symbols: &Symbols, item: &Item, budget: &mut Budget) -> Result<Value> {
        match self.run(symbols, item)? {
            Partial::Whole(value) => budget.spend_on(&value, 1).map(|()| value.into_owned()),
            Partial::Concatenation(lists) => {
                lists.iter().try_for_each(|list| budget.spend_on_elements(list, 2))?;
                Ok(Value::List(lists.concat()))
            }
        }
    }

    fn run<'a>(&self, symbols: &'a Symbols, item: &'a Item) -> Result<Partial<'a>> {
        let borrowed = |value: &'a Value| Partial::Whole(Cow::Borrowed(value));
        let find = |path: &Path| path.find(symbols, item).map(borrowed);
        // Errors stay on the stack, because an error in a fallback counts only if the fallback is needed.
        let mut stack: Vec<Result<Partial<'a>>> = Vec::new();
        for instruction in &self.0 {
            let mut pop = || stack.pop().unwrap_or_else(|| Err(wrong_type()));
            let result = match instruction {
                Instruction::Constant(id) => Ok(borrowed(symbols.value(*id))),
                Instruction::Attribute(path) => find(path).ok_or_else(absent),
                Instruction::IfNotExists(path) => {
                    let fallback = pop();
                    find(path).map_or(fallback, Ok)
                }
                Instruction::ListAppend => concatenate(pop(), pop()),
                Instruction::Plus => calculate(pop(), pop(), Number::checked_add),
                Instruction::Minus => calculate(pop(), pop(), Number::checked_sub),
            };
            stack.push(result);
        }
        stack.pop().ok_or_else(wrong_type)?
    }
}

impl<'a> Partial<'a> {
    fn into_lists(self) -> Result<Vec<&'a [Value]>> {
        match self {
            Partial::Whole(Cow::Borrowed(Value::List(list))) => Ok(vec![list.as_slice()]),
            Partial::Whole(_) => Err(wrong_type()),
            Partial::Concatenation(lists) => Ok(lists),
        }
    }

    fn number(&self) -> Result<&Number> {
        let Partial::Whole(value) = self else { return Err(wrong_type()) };
        let Value::Number(number) = &**value else { return Err(wrong_type()) };
        Ok(number)
    }
}

fn concatenate<'a>(right: Result<Partial<'a>>, left: Result<Partial<'a>>) -> Result<Partial<'a>> {
    Ok(Partial::Concatenation([left?.into_lists()?, right?.into_lists()?].concat()))
}

fn calculate<'a>(
    right: Result<Partial<'a>>,
    left: Result<Partial<'a>>,
    operation: fn(&Number, &Number) -> Result<Number>,
) -> Result<Partial<'a>> {
    let number = operation(left?.number()?, right?.number()?)?;
    Ok(Partial::Whole(Cow::Owned(Value::Number(number))))
}

pub(super) fn wrong_type() -> Error {
    Error::validation("An operand in the update expression has an incorrect data type for its operator")
}

/// Programs compare the whole message, and put the item if the message matches.
fn absent() -> Error {
    Error::validation("The provided expression refers to an attribute that does not exist in the item")
}
