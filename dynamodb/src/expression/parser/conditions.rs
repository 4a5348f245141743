//! Parses conditions with the shunting-yard algorithm, so that deep nesting needs no recursion.
//!
//! ```text
//! condition = test | "(" condition ")" | "NOT" condition | condition ( "AND" | "OR" ) condition
//! test      = operand comparator operand | operand "BETWEEN" operand "AND" operand
//!           | operand "IN" "(" operands ")" | function "(" operands ")"
//! operand   = bare | "(" bare ")"
//! bare      = constant | path | "size" "(" ( constant | path ) ")"
//! ```

use super::{Parser, check_operators};
use crate::expression::condition::{CONNECTIVES, Condition, Connective, Node, Operand, Operator, Test, length_of};
use crate::{Error, Result};

const MAX_IN_OPERANDS: usize = 100;
const COMPARATORS: [Operator; 6] =
    [Operator::Equal, Operator::NotEqual, Operator::Less, Operator::AtMost, Operator::Greater, Operator::AtLeast];
const FUNCTIONS: [Operator; 5] =
    [Operator::Exists, Operator::NotExists, Operator::HasType, Operator::BeginsWith, Operator::Contains];

pub(in crate::expression) fn condition(mut parser: Parser<'_>) -> Result<Condition> {
    let mut yard = ShuntingYard::default();
    loop {
        yard.open(&mut parser);
        let test = parser.test()?;
        test.check(&parser.symbols)?;
        yard.nodes.push(Node::Test(test));
        yard.close(&mut parser)?;
        let Some((_, connective)) = CONNECTIVES.into_iter().find(|(word, _)| parser.accept(word)) else { break };
        yard.flush(connective);
        yard.pending.push(Pending::Connective(connective));
    }
    yard.flush(Connective::Or);
    if !yard.pending.is_empty() {
        return Err(parser.unexpected("\")\""));
    }
    check_operators(yard.nodes.iter().map(Node::operators).sum())?;
    Ok(Condition { symbols: parser.finish()?, nodes: yard.nodes })
}

#[derive(Default)]
struct ShuntingYard {
    nodes: Vec<Node>,
    pending: Vec<Pending>,
}

enum Pending {
    Parenthesis,
    Connective(Connective),
}

impl ShuntingYard {
    /// Reads the negations and opening parentheses before a test.
    fn open(&mut self, parser: &mut Parser<'_>) {
        loop {
            if parser.accept("NOT") {
                self.pending.push(Pending::Connective(Connective::Not));
            } else if parser.token == "(" && !parser.is_at_operand() {
                parser.advance();
                self.pending.push(Pending::Parenthesis);
            } else {
                return;
            }
        }
    }

    /// Reads the closing parentheses after a test.
    fn close(&mut self, parser: &mut Parser<'_>) -> Result<()> {
        while parser.token == ")" {
            self.flush(Connective::Or);
            self.pending.pop().ok_or_else(|| parser.unexpected("AND, OR or the end of the expression"))?;
            parser.advance();
            if parser.token == ")" && matches!(self.pending.last(), Some(Pending::Parenthesis)) {
                return Err(Error::validation("The expression has redundant parentheses"));
            }
        }
        Ok(())
    }

    /// Emits the connectives since the last open parenthesis that bind at least as tightly as `weakest`.
    fn flush(&mut self, weakest: Connective) {
        while let Some(&Pending::Connective(connective)) = self.pending.last()
            && connective >= weakest
        {
            self.pending.pop();
            self.nodes.push(Node::Connective(connective));
        }
    }
}

impl Parser<'_> {
    /// Tells `(a) = :v` from `(a = :v)`, and consumes nothing.
    fn is_at_operand(&mut self) -> bool {
        let start = (self.token, self.rest);
        let is_operand = self.operand().is_ok();
        (self.token, self.rest) = start;
        is_operand
    }

    fn test(&mut self) -> Result<Test> {
        if let Some(operator) = FUNCTIONS.into_iter().find(|function| self.accept_call(function.name())) {
            let mut arguments = self.separated(Self::operand)?;
            self.require(")")?;
            return Ok(Test { subject: arguments.remove(0), operator, arguments });
        }
        let subject = self.operand()?;
        let (operator, arguments) = if self.accept("BETWEEN") {
            let low = self.operand()?;
            self.require("AND")?;
            (Operator::Between, vec![low, self.operand()?])
        } else if self.accept("IN") {
            (Operator::In, self.candidates()?)
        } else {
            let comparator = COMPARATORS.into_iter().find(|comparator| self.accept(comparator.name()));
            (comparator.ok_or_else(|| self.unexpected("a comparator, BETWEEN or IN"))?, vec![self.operand()?])
        };
        Ok(Test { subject, operator, arguments })
    }

    fn candidates(&mut self) -> Result<Vec<Operand>> {
        self.require("(")?;
        let all = self.separated(Self::operand)?;
        if all.len() > MAX_IN_OPERANDS {
            return Err(Error::validation(format!("IN has too many operands: the limit is {MAX_IN_OPERANDS}")));
        }
        self.require(")").map(|()| all)
    }

    fn operand(&mut self) -> Result<Operand> {
        let is_enclosed = self.accept("(");
        let operand = if let Some(id) = self.constant()? {
            Operand::Constant(id)
        } else if self.accept_call("size") {
            self.size()?
        } else {
            Operand::Attribute(self.path()?)
        };
        if is_enclosed {
            self.require(")")?;
        }
        Ok(operand)
    }

    fn size(&mut self) -> Result<Operand> {
        let operand = match self.constant()? {
            None => Operand::Size(self.path()?),
            Some(id) => {
                let length = length_of(self.symbols.value(id));
                let length =
                    length.ok_or_else(|| Error::validation("Incorrect operand type: N, BOOL and NULL have no size"))?;
                Operand::Constant(self.symbols.add_value(length))
            }
        };
        self.require(")").map(|()| operand)
    }
}
