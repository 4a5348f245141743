//! Writes the parts of a statement as expressions. Every name and value becomes a placeholder, so neither can change the
//! meaning of an expression.

use super::syntax::{Change, Function, Path, Predicate, Step, Term, Test};
use crate::Result;
use crate::expression::{Condition, KeyTest, Numbered, Operator};
use crate::json::ObjectWriter;
use crate::value::Value;

#[derive(Default)]
pub(super) struct Renderer<'s>(Numbered<'s>);

impl<'s> Renderer<'s> {
    pub fn compile(predicate: &Predicate) -> Result<Condition> {
        let mut renderer = Renderer::default();
        let text = renderer.predicate(predicate);
        renderer.0.condition(&text)
    }

    /// Refuses changes that are wrong for every item.
    pub fn check_changes(changes: &[Change]) -> Result<()> {
        let mut renderer = Renderer::default();
        let text = renderer.changes(changes);
        renderer.0.update(&text).map(drop)
    }

    pub fn predicate(&mut self, predicate: &'s Predicate) -> String {
        match predicate {
            Predicate::And(parts) => Vec::from_iter(parts.iter().map(|part| self.factor(part))).join(" AND "),
            Predicate::Or(parts) => Vec::from_iter(parts.iter().map(|part| self.factor(part))).join(" OR "),
            Predicate::Not(part) => format!("NOT {}", self.factor(part)),
            Predicate::Test(test) => self.test(test),
        }
    }

    /// An update expression has each clause only once.
    pub fn changes(&mut self, changes: &'s [Change]) -> String {
        let mut actions = Vec::from_iter(changes.iter().map(|change| match change {
            Change::Set(path, term) => ("SET", format!("{}={}", self.path(path), self.term(term))),
            Change::Remove(path) => ("REMOVE", self.path(path)),
            Change::AddMembers(path, set) => ("ADD", format!("{} {}", self.path(path), self.0.value(set))),
            Change::DeleteMembers(path, set) => ("DELETE", format!("{} {}", self.path(path), self.0.value(set))),
        }));
        actions.sort();
        let clauses = actions.chunk_by(|left, right| left.0 == right.0).map(|actions| {
            format!("{} {}", actions[0].0, Vec::from_iter(actions.iter().map(|(_, text)| text.as_str())).join(","))
        });
        Vec::from_iter(clauses).join(" ")
    }

    pub fn key_test(&mut self, name: &'s str, test: &'s KeyTest) -> String {
        let (operator, values): (_, &[&Value]) = match test {
            KeyTest::Equal(value) => (Operator::Equal, &[value]),
            KeyTest::Less(value) => (Operator::Less, &[value]),
            KeyTest::AtMost(value) => (Operator::AtMost, &[value]),
            KeyTest::Greater(value) => (Operator::Greater, &[value]),
            KeyTest::AtLeast(value) => (Operator::AtLeast, &[value]),
            KeyTest::Between(low, high) => (Operator::Between, &[low, high]),
            KeyTest::BeginsWith(value) => (Operator::BeginsWith, &[value]),
        };
        let arguments = values.iter().map(|value| self.0.value(value)).collect();
        apply(operator, self.0.name(name), arguments)
    }

    pub fn is_missing(&mut self, name: &'s str) -> String {
        apply(Operator::NotExists, self.0.name(name), Vec::new())
    }

    /// Adds the placeholders of all that was rendered.
    pub fn finish(self, request: &mut ObjectWriter) {
        self.0.write_to(request);
    }

    fn factor(&mut self, predicate: &'s Predicate) -> String {
        match predicate {
            Predicate::And(_) | Predicate::Or(_) => format!("({})", self.predicate(predicate)),
            Predicate::Not(_) | Predicate::Test(_) => self.predicate(predicate),
        }
    }

    fn test(&mut self, Test { subject, operator, arguments, .. }: &'s Test) -> String {
        apply(*operator, self.term(subject), arguments.iter().map(|argument| self.term(argument)).collect())
    }

    fn term(&mut self, term: &'s Term) -> String {
        match term {
            Term::Value(value) => self.0.value(value),
            Term::Path(path) => self.path(path),
            Term::Size(path) => format!("size({})", self.path(path)),
            Term::Binary(sign @ (Function::Plus | Function::Minus), left, right) => {
                format!("({}{}{})", self.term(left), sign.name(), self.term(right))
            }
            Term::Binary(function @ (Function::ListAppend | Function::IfNotExists), left, right) => {
                format!("{}({},{})", function.name(), self.term(left), self.term(right))
            }
        }
    }

    fn path(&mut self, path: &'s Path) -> String {
        path.steps.iter().fold(self.0.name(&path.attribute), |before, step| match step {
            Step::Name(name) => format!("{before}.{}", self.0.name(name)),
            Step::Index(index) => format!("{before}[{index}]"),
        })
    }
}

fn apply(operator: Operator, subject: String, mut arguments: Vec<String>) -> String {
    let name = operator.name();
    match operator {
        Operator::Between => format!("{subject} BETWEEN {}", arguments.join(" AND ")),
        Operator::In => format!("{subject} IN({})", arguments.join(",")),
        Operator::Equal
        | Operator::NotEqual
        | Operator::Less
        | Operator::AtMost
        | Operator::Greater
        | Operator::AtLeast => {
            format!("{subject}{name}{}", arguments.concat())
        }
        Operator::Exists
        | Operator::NotExists
        | Operator::HasType
        | Operator::BeginsWith
        | Operator::Contains
        | Operator::NotContains => {
            arguments.insert(0, subject);
            format!("{name}({})", arguments.join(","))
        }
    }
}
