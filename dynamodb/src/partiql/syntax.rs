//! A parsed statement. Each parameter has taken the place of its `?`.

use starling_core::access::Need;
use starling_core::name::BucketName;
use starling_core::range::Direction;

use super::Place;
use crate::expression::Operator;
use crate::value::{Item, Value};

pub struct Statement {
    pub table: BucketName,
    pub(super) action: Action,
}

pub(super) enum Action {
    Select(Select),
    Insert(Place, Item),
    Update { changes: Vec<Change>, selection: Where, returning: Option<&'static str> },
    Delete { selection: Where, returning: Option<&'static str> },
    Exists(Where),
}

pub(super) struct Select {
    /// None stands for `*`.
    pub columns: Option<Vec<Column>>,
    pub index: Option<(Place, String)>,
    pub selection: Option<Where>,
    pub order: Vec<(Path, Direction)>,
}

pub(super) struct Column {
    pub name: String,
    pub term: Term,
}

pub(super) struct Where {
    pub place: Place,
    pub predicate: Predicate,
}

pub(super) enum Predicate {
    And(Vec<Predicate>),
    Or(Vec<Predicate>),
    Not(Box<Predicate>),
    Test(Test),
}

/// In `a BETWEEN 1 AND 2`, the subject is `a` and the bounds are the arguments.
pub(super) struct Test {
    pub place: Place,
    pub subject: Term,
    pub operator: Operator,
    pub arguments: Vec<Term>,
}

pub(super) enum Change {
    Set(Path, Term),
    Remove(Path),
    AddMembers(Path, Value),
    DeleteMembers(Path, Value),
}

pub(super) enum Term {
    Value(Value),
    Path(Path),
    Size(Path),
    Binary(Function, Box<Term>, Box<Term>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    Plus,
    Minus,
    ListAppend,
    IfNotExists,
}

pub(super) struct Path {
    pub place: Place,
    pub attribute: String,
    pub steps: Vec<Step>,
    pub spelling: Spelling,
}

/// How a path begins in the statement. The meaning is the same, but some spellings [look like SQL's](super::lookalikes).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Spelling {
    /// The whole path is one name in double quotes.
    Quoted,
    /// A dot follows the first name.
    Dotted,
    Other,
}

#[derive(PartialEq, Eq)]
pub(super) enum Step {
    Name(String),
    Index(u32),
}

impl Statement {
    pub fn is_select(&self) -> bool {
        matches!(self.action, Action::Select(_))
    }

    /// The permission that the caller needs before it may learn that the table exists. The statement's requests check
    /// the other permissions.
    pub fn need(&self) -> Need {
        match self.action {
            Action::Select(_) | Action::Exists(_) => Need::Read(self.table.clone()),
            Action::Insert(..) | Action::Update { .. } | Action::Delete { .. } => Need::Write(self.table.clone()),
        }
    }
}

impl Predicate {
    pub fn paths(&self) -> Vec<&Path> {
        match self {
            Predicate::And(parts) | Predicate::Or(parts) => parts.iter().flat_map(Predicate::paths).collect(),
            Predicate::Not(part) => part.paths(),
            Predicate::Test(test) => test.arguments.iter().chain([&test.subject]).flat_map(Term::paths).collect(),
        }
    }

    /// The number of tests, unless the predicate has an `OR` or a `NOT`.
    pub fn conjuncts(&self) -> Option<usize> {
        match self {
            Predicate::And(parts) => parts.iter().map(Predicate::conjuncts).sum(),
            Predicate::Or(_) | Predicate::Not(_) => None,
            Predicate::Test(_) => Some(1),
        }
    }
}

impl Change {
    pub fn path(&self) -> &Path {
        match self {
            Change::Set(path, _)
            | Change::Remove(path)
            | Change::AddMembers(path, _)
            | Change::DeleteMembers(path, _) => path,
        }
    }
}

impl Term {
    pub fn depth(&self) -> usize {
        match self {
            Term::Value(_) | Term::Path(_) | Term::Size(_) => 0,
            Term::Binary(_, left, right) => 1 + left.depth().max(right.depth()),
        }
    }

    pub fn paths(&self) -> Vec<&Path> {
        match self {
            Term::Value(_) => Vec::new(),
            Term::Path(path) | Term::Size(path) => vec![path],
            Term::Binary(_, left, right) => [left.paths(), right.paths()].concat(),
        }
    }
}

impl Function {
    pub fn name(self) -> &'static str {
        match self {
            Function::Plus => "+",
            Function::Minus => "-",
            Function::ListAppend => "list_append",
            Function::IfNotExists => "if_not_exists",
        }
    }
}

impl Path {
    pub fn is_same(&self, other: &Path) -> bool {
        self.attribute == other.attribute && self.steps == other.steps
    }

    pub fn find<'a>(&self, item: &'a Item) -> Option<&'a Value> {
        self.steps.iter().try_fold(item.get(&self.attribute)?, |value, step| match (value, step) {
            (Value::Map(map), Step::Name(name)) => map.get(name),
            (Value::List(list), Step::Index(index)) => list.get(*index as usize),
            _ => None,
        })
    }

    /// DynamoDB names a column after the last name of its path, as in `tags[0]` for `order.tags[0]`.
    pub fn column_name(&self) -> String {
        self.steps.iter().fold(self.attribute.clone(), |before, step| match step {
            Step::Name(name) => name.clone(),
            Step::Index(index) => format!("{before}[{index}]"),
        })
    }
}
