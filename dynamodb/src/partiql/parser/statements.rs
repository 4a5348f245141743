//! The statements and their clauses.
//!
//! ```text
//! SELECT ( "*" | term { "," term } ) FROM name [ "." name ] [ WHERE condition ] [ ORDER BY key { "," key } ]
//! INSERT INTO name VALUE value
//! UPDATE name { SET path "=" term { "," … } | REMOVE path { "," path } } WHERE condition [ returning ]
//! DELETE FROM name WHERE condition [ returning ]
//! EXISTS "(" select ")"
//!
//! key       = name [ ASC | DESC ]
//! returning = RETURNING ( ALL | MODIFIED ) ( OLD | NEW ) "*"
//! ```

use starling_core::name::BucketName;
use starling_core::range::Direction;

use super::{Parser, Result};
use crate::json::shortened;
use crate::partiql::Statement;
use crate::partiql::render::Renderer;
use crate::partiql::syntax::{Action, Change, Column, Function, Path, Select, Term, Where};
use crate::table::bucket_of;
use crate::value::Value;

/// Clauses of SQL that people try, and what to do instead.
const UNSUPPORTED: [(&str, &str); 5] = [
    ("LIMIT", "pass `Limit` with the call, or `--limit` to `starling sql`"),
    ("OFFSET", "continue with `NextToken`"),
    ("GROUP", "group the items in your program"),
    ("JOIN", "read each table with a statement of its own"),
    ("AS", "a column has the last name of its path"),
];

impl Parser<'_> {
    pub(super) fn statement(&mut self) -> Result<Statement> {
        if self.accept("SELECT") {
            self.select().map(|(table, select)| Statement { table, action: Action::Select(select) })
        } else if self.accept("INSERT") {
            self.insert()
        } else if self.accept("UPDATE") {
            self.update()
        } else if self.accept("DELETE") {
            self.delete()
        } else if self.accept_call("EXISTS") {
            self.exists()
        } else {
            Err(self.unexpected("SELECT, INSERT, UPDATE or DELETE"))
        }
    }

    fn select(&mut self) -> Result<(BucketName, Select)> {
        if self.token().is("DISTINCT")
            && !["FROM", ",", ".", "["].iter().any(|next| self.tokens[self.next + 1].is(next))
        {
            return Err(self.place().mistake("Unsupported clause: DISTINCT; remove the duplicates in your program"));
        }
        let columns = if self.accept("*") { None } else { Some(self.columns()?) };
        self.refuse_unsupported()?;
        self.require("FROM")?;
        let table = self.table()?;
        let index = if self.accept(".") { Some((self.place(), self.name_without_dash("index")?)) } else { None };
        let selection = self.token().is("WHERE").then(|| self.selection()).transpose()?;
        let mut order = Vec::new();
        if self.accept("ORDER") {
            self.require("BY")?;
            order = self.separated(",", |parser| Ok((parser.path()?, parser.direction())))?;
        }
        self.refuse_unsupported()?;
        Ok((table, Select { columns, index, selection, order }))
    }

    fn insert(&mut self) -> Result<Statement> {
        self.require("INTO")?;
        let table = self.table()?;
        if !self.accept("VALUE") {
            return Err(self.unexpected("VALUE and an item, as in VALUE {'id': 1}"));
        }
        let place = self.place();
        let Value::Map(item) = self.value()? else { return Err(place.malformed("expected an item, as in {'id': 1}")) };
        Ok(Statement { table, action: Action::Insert(place, item) })
    }

    fn update(&mut self) -> Result<Statement> {
        let table = self.table()?;
        let place = self.place();
        let mut changes = Vec::new();
        while changes.is_empty() || !self.token().is("WHERE") {
            changes.extend(if self.accept("SET") {
                self.separated(",", Self::assignment)?
            } else if self.accept("REMOVE") {
                self.separated(",", |parser| parser.path().map(Change::Remove))?
            } else {
                return Err(self.unexpected(if changes.is_empty() { "SET or REMOVE" } else { "SET, REMOVE or WHERE" }));
            });
        }
        Renderer::check_changes(&changes).map_err(|error| place.mistake(error))?;
        let selection = self.selection()?;
        Ok(Statement { table, action: Action::Update { changes, selection, returning: self.returning()? } })
    }

    fn delete(&mut self) -> Result<Statement> {
        self.require("FROM")?;
        let table = self.table()?;
        let selection = self.selection()?;
        let place = self.place();
        match self.returning()? {
            returning @ (None | Some("ALL_OLD")) => {
                Ok(Statement { table, action: Action::Delete { selection, returning } })
            }
            Some(_) => Err(place.mistake("Invalid returning clause: DELETE takes only RETURNING ALL OLD *")),
        }
    }

    fn exists(&mut self) -> Result<Statement> {
        let place = self.place();
        self.require("SELECT")?;
        let (table, Select { index: None, selection: Some(selection), .. }) = self.select()? else {
            return Err(place.mistake("EXISTS needs a table without an index, and a WHERE clause with the item's key"));
        };
        self.require(")").map(|()| Statement { table, action: Action::Exists(selection) })
    }

    fn table(&mut self) -> Result<BucketName> {
        let place = self.place();
        bucket_of(&self.name_without_dash("table")?).map_err(|error| place.mistake(error))
    }

    fn name_without_dash(&mut self, of: &str) -> Result<String> {
        let place = self.place();
        let name = self.name(&format!("the name of the {of}"))?;
        if self.token().is("-") {
            return Err(place.malformed(format_args!("put the name of this {of} in double quotes")));
        }
        Ok(name)
    }

    fn columns(&mut self) -> Result<Vec<Column>> {
        let mut columns: Vec<Column> = Vec::new();
        for (position, (place, term)) in (1..).zip(self.separated(",", |parser| Ok((parser.place(), parser.term()?)))?)
        {
            let name = match &term {
                Term::Path(path) => path.column_name(),
                _ if is_number(&term) => format!("_{position}"),
                _ => return Err(place.malformed("expected an attribute, its size or a sum; names take double quotes")),
            };
            match (columns.iter().find(|earlier| earlier.name == name).map(|earlier| &earlier.term), &term) {
                (None, _) => columns.push(Column { name, term }),
                (Some(Term::Path(earlier)), Term::Path(path)) if earlier.is_same(path) => {}
                (Some(_), _) => {
                    return Err(place.mistake(format_args!("Two columns have the name {}", shortened(&name))));
                }
            }
        }
        Ok(columns)
    }

    fn selection(&mut self) -> Result<Where> {
        let place = self.place();
        self.require("WHERE")?;
        Ok(Where { place, predicate: self.condition()? })
    }

    fn direction(&mut self) -> Direction {
        if !self.accept("ASC") && self.accept("DESC") { Direction::Descending } else { Direction::Ascending }
    }

    fn assignment(&mut self) -> Result<Change> {
        let path = self.path()?;
        self.require("=")?;
        if self.accept_call("set_add") {
            self.members_for(&path).map(|members| Change::AddMembers(path, members))
        } else if self.accept_call("set_delete") {
            self.members_for(&path).map(|members| Change::DeleteMembers(path, members))
        } else {
            Ok(Change::Set(path, self.term()?))
        }
    }

    /// The arguments of `set_add` or `set_delete`.
    fn members_for(&mut self, target: &Path) -> Result<Value> {
        let source = self.path()?;
        if !source.is_same(target) {
            return Err(source.place.mistake("The first argument must be the attribute that is assigned"));
        }
        self.require(",")?;
        let place = self.place();
        let members @ Value::Set(_) = self.value()? else {
            return Err(place.mistake("The second argument must be a set, as in <<1, 2>>"));
        };
        self.require(")").map(|()| members)
    }

    /// The value for the parameter `ReturnValues`.
    fn returning(&mut self) -> Result<Option<&'static str>> {
        if !self.accept("RETURNING") {
            return Ok(None);
        }
        let [old, new] = if self.accept("ALL") {
            ["ALL_OLD", "ALL_NEW"]
        } else if self.accept("MODIFIED") {
            ["UPDATED_OLD", "UPDATED_NEW"]
        } else {
            return Err(self.unexpected("ALL or MODIFIED, as in RETURNING ALL NEW *"));
        };
        let chosen = [("OLD", old), ("NEW", new)].into_iter().find(|(word, _)| self.accept(word));
        let (_, values) = chosen.ok_or_else(|| self.unexpected("OLD or NEW"))?;
        self.require("*").map(|()| Some(values))
    }

    fn refuse_unsupported(&self) -> Result<()> {
        let Some((clause, advice)) = UNSUPPORTED.iter().find(|(word, _)| self.token().is(word)) else { return Ok(()) };
        Err(self.place().mistake(format_args!("Unsupported clause: {clause}; {advice}")))
    }
}

/// Whether the term is a number or is missing, for every item.
fn is_number(term: &Term) -> bool {
    match term {
        Term::Value(Value::Number(_)) | Term::Size(_) => true,
        Term::Binary(Function::Plus | Function::Minus, left, right) => {
            [left, right].into_iter().all(|operand| matches!(**operand, Term::Path(_)) || is_number(operand))
        }
        Term::Value(_) | Term::Path(_) | Term::Binary(Function::ListAppend | Function::IfNotExists, ..) => false,
    }
}
