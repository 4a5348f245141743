//! Finds the forms of SQL that are valid in PartiQL, but mean something else there.
//!
//! `state <> "paid"` compares `state` with the attribute `paid`, and `orders.state` is a field of the attribute `orders`.
//! Such an attribute is missing, so the condition holds for every item. `paid IS NOT NULL` holds for an item without
//! `paid` too, because a missing attribute is not `NULL`. The CLI and the dashboard refuse these forms. Other callers get
//! DynamoDB's meaning, unless they set `RefuseLookalikes`.

use super::Mistake;
use super::syntax::{Action, Change, Path, Predicate, Spelling, Statement, Term, Test};
use crate::expression::Operator;
use crate::value::Value;

impl Statement {
    /// # Errors
    /// The statement has such a form. The message says how to write each of its two meanings.
    pub fn check_lookalikes(&self) -> Result<(), Mistake> {
        if let Some(name) = self.predicate().and_then(quoted_operand) {
            return Err(name.place.mistake(
                "This is the name of an attribute, because a string takes single quotes. To compare two attributes, put the \
                 second one in parentheses",
            ));
        }
        if let Some(path) = self.predicate().and_then(null_test_without_missing) {
            return Err(path.place.mistake(
                "A missing attribute is not NULL. For the meaning of SQL, write (a IS NULL OR a IS MISSING), or \
                 a IS NOT NULL AND a IS NOT MISSING. To test only for the type, write attribute_type(a, 'NULL')",
            ));
        }
        let is_after_table = |path: &&Path| path.spelling == Spelling::Dotted && path.attribute == self.table.as_str();
        match self.paths().into_iter().find(is_after_table) {
            Some(path) => Err(path.place.mistake(
                "This name means an attribute that is a map, and not the table. Leave it out, or write map['field']",
            )),
            None => Ok(()),
        }
    }

    fn predicate(&self) -> Option<&Predicate> {
        match &self.action {
            Action::Select(select) => select.selection.as_ref().map(|selection| &selection.predicate),
            Action::Update { selection, .. } | Action::Delete { selection, .. } | Action::Exists(selection) => {
                Some(&selection.predicate)
            }
            Action::Insert(..) => None,
        }
    }

    fn paths(&self) -> Vec<&Path> {
        let mut paths = self.predicate().map(Predicate::paths).unwrap_or_default();
        match &self.action {
            Action::Select(select) => {
                paths.extend(select.columns.iter().flatten().flat_map(|column| column.term.paths()))
            }
            Action::Update { changes, .. } => paths.extend(changes.iter().map(Change::path)),
            Action::Insert(..) | Action::Delete { .. } | Action::Exists(_) => {}
        }
        paths
    }
}

/// A name in double quotes that is compared with another attribute.
fn quoted_operand(predicate: &Predicate) -> Option<&Path> {
    match predicate {
        Predicate::And(parts) | Predicate::Or(parts) => parts.iter().find_map(quoted_operand),
        Predicate::Not(part) => quoted_operand(part),
        Predicate::Test(Test { subject: Term::Value(_), .. }) => None,
        Predicate::Test(Test { arguments, .. }) => arguments.iter().find_map(|argument| match argument {
            Term::Path(path) => Some(path).filter(|path| path.spelling == Spelling::Quoted),
            Term::Value(_) | Term::Size(_) | Term::Binary(..) => None,
        }),
    }
}

/// The subject of an `IS [NOT] NULL`, unless the clause also tests whether that attribute is missing.
fn null_test_without_missing(predicate: &Predicate) -> Option<&Path> {
    let tests = tests_of(predicate);
    let is_tested_for_presence = |path: &Path| {
        let presence = tests.iter().filter(|test| matches!(test.operator, Operator::Exists | Operator::NotExists));
        presence.flat_map(|test| test.subject.paths()).any(|other| other.is_same(path))
    };
    tests.iter().copied().filter_map(null_subject).find(|path| !is_tested_for_presence(path))
}

fn tests_of(predicate: &Predicate) -> Vec<&Test> {
    match predicate {
        Predicate::And(parts) | Predicate::Or(parts) => parts.iter().flat_map(tests_of).collect(),
        Predicate::Not(part) => tests_of(part),
        Predicate::Test(test) => vec![test],
    }
}

fn null_subject(test: &Test) -> Option<&Path> {
    let Term::Path(path) = &test.subject else { return None };
    let names_null = matches!(test.arguments.as_slice(), [Term::Value(Value::Text(tag))] if tag == "NULL");
    // `attribute_type(a, 'NULL')` is the same test, but does not begin with its subject.
    let is_infix = test.place == path.place;
    (matches!(test.operator, Operator::HasType) && names_null && is_infix).then_some(path)
}
