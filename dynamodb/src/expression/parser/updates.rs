//! Parses updates. Each clause appears at most once, in any order, and has actions with commas between them.
//!
//! ```text
//! SET path "=" formula      REMOVE path      ADD path constant      DELETE path constant
//!
//! formula = term [ ( "+" | "-" ) term ]
//! term    = constant | path | "(" formula ")"
//!         | "if_not_exists" "(" path "," term ")" | "list_append" "(" term "," term ")"
//! ```

use super::{Parser, check_operators};
use crate::expression::check_type;
use crate::expression::formula::{Formula, Instruction};
use crate::expression::symbols::ValueId;
use crate::expression::update::{Action, Change, Update};
use crate::{Error, Result};

/// Bounds the parser's recursion.
const MAX_NESTING: usize = 64;
const CLAUSES: [(&str, Clause); 4] =
    [("SET", Clause::Set), ("REMOVE", Clause::Remove), ("ADD", Clause::Add), ("DELETE", Clause::Delete)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Clause {
    Set,
    Remove,
    Add,
    Delete,
}

pub(in crate::expression) fn update(mut parser: Parser<'_>) -> Result<Update> {
    let (mut actions, mut seen) = (Vec::new(), Vec::new());
    while !parser.token.is_empty() {
        let found = CLAUSES.into_iter().find(|(word, _)| parser.accept(word));
        let (word, clause) = found.ok_or_else(|| parser.unexpected("SET, REMOVE, ADD or DELETE"))?;
        if seen.contains(&clause) {
            return Err(Error::validation(format!("{word} can only be used once: separate its actions with commas")));
        }
        seen.push(clause);
        actions.extend(parser.separated(|parser| parser.action(clause))?);
    }
    check_operators(actions.iter().map(Action::operators).sum())?;
    Update::new(parser.symbols, actions)
}

impl Parser<'_> {
    fn action(&mut self, clause: Clause) -> Result<Action> {
        let path = self.path()?;
        let change = match clause {
            Clause::Set => {
                self.require("=")?;
                let mut formula = Formula::default();
                self.formula(&mut formula, 0)?;
                Change::Set(formula)
            }
            Clause::Remove => Change::Remove,
            Clause::Add => Change::Add(self.constant_for("ADD", &["N", "SS", "NS", "BS"])?),
            Clause::Delete => Change::Delete(self.constant_for("DELETE", &["SS", "NS", "BS"])?),
        };
        Ok(Action { path, change })
    }

    fn constant_for(&mut self, clause: &str, tags: &[&str]) -> Result<ValueId> {
        let id = self.constant()?.ok_or_else(|| self.unexpected("the placeholder of a value"))?;
        check_type(clause, Some(self.symbols.value(id).tag()), tags).map(|()| id)
    }

    fn formula(&mut self, output: &mut Formula, nesting: usize) -> Result<()> {
        self.term(output, nesting)?;
        let sign = self.token;
        let instruction = match sign {
            "+" => Instruction::Plus,
            "-" => Instruction::Minus,
            _ => return Ok(()),
        };
        check_type(sign, output.tag(&self.symbols), &["N"])?;
        self.advance();
        self.term(output, nesting)?;
        check_type(sign, output.tag(&self.symbols), &["N"])?;
        output.0.push(instruction);
        Ok(())
    }

    fn term(&mut self, output: &mut Formula, nesting: usize) -> Result<()> {
        if nesting > MAX_NESTING {
            return Err(Error::validation(format!(
                "Functions and parentheses are nested too deeply: the limit is {MAX_NESTING}"
            )));
        }
        if self.accept("(") {
            self.formula(output, nesting + 1)?;
            return self.require(")");
        }
        let instruction = if let Some(id) = self.constant()? {
            Instruction::Constant(id)
        } else if self.accept_call("if_not_exists") {
            let path = self.path()?;
            self.require(",")?;
            self.term(output, nesting + 1)?;
            self.require(")")?;
            Instruction::IfNotExists(path)
        } else if self.accept_call("list_append") {
            for end in [",", ")"] {
                self.term(output, nesting + 1)?;
                check_type("list_append", output.tag(&self.symbols), &["L"])?;
                self.require(end)?;
            }
            Instruction::ListAppend
        } else {
            Instruction::Attribute(self.path()?)
        };
        output.0.push(instruction);
        Ok(())
    }
}
