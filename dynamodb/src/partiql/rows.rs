//! Turns the fetched items of a `SELECT` into its rows.

use super::render::Renderer;
use super::syntax::{Column, Function, Term, Where};
use crate::Result;
use crate::expression::{Condition, length_of};
use crate::json::shortened;
use crate::request::Target;
use crate::value::{Item, Value};

pub(super) struct Rows {
    filter: Option<Condition>,
    /// None stands for `*`.
    columns: Option<Vec<Column>>,
    /// Whether the statement names an attribute that its local index does not project.
    pub reads_table_behind_index: bool,
}

impl Rows {
    /// As in DynamoDB, the filter of a scan treats an attribute as missing if the index does not project it.
    pub fn new(columns: Option<Vec<Column>>, filter: Option<Where>, target: Target<'_>, scans: bool) -> Result<Rows> {
        let shown = columns.iter().flatten().flat_map(|column| column.term.paths());
        let tested = filter.iter().filter(|_| !scans).flat_map(|filter| filter.predicate.paths());
        let unprojected = shown.chain(tested).find(|path| !target.projects(&path.attribute));
        if let Some(path) = unprojected.filter(|_| target.is_global_index()) {
            let problem = format_args!("The global secondary index does not project {}", shortened(&path.attribute));
            return Err(path.place.mistake(problem).into());
        }
        let reads_table_behind_index = unprojected.is_some();
        let compile = |filter: Where| Renderer::compile(&filter.predicate).map_err(|error| filter.place.mistake(error));
        Ok(Rows { filter: filter.map(compile).transpose()?, columns, reads_table_behind_index })
    }

    pub fn columns(&self) -> Option<Vec<&str>> {
        self.columns.as_ref().map(|all| all.iter().map(|column| column.name.as_str()).collect())
    }

    /// None if the item does not match. A row lacks the columns for which the item has no value.
    pub fn row_of(&self, json: &[u8], target: Target<'_>) -> Result<Option<Vec<u8>>> {
        if self.filter.is_none() && self.columns.is_none() {
            return Ok(Some(json.to_vec()));
        }
        let mut item = Item::parse(json)?;
        if self.filter.as_ref().is_some_and(|filter| !filter.holds(&item)) {
            return Ok(None);
        }
        let Some(columns) = &self.columns else {
            item.retain(|name| target.projects(name));
            return Ok(Some(item.to_json()));
        };
        let mut row = Vec::new();
        for Column { name, term } in columns {
            row.extend(evaluate(term, &item)?.map(|value| (name.clone(), value)));
        }
        Ok(Some(Item::from_iter(row).to_json()))
    }
}

fn evaluate(term: &Term, item: &Item) -> Result<Option<Value>> {
    Ok(match term {
        Term::Value(value) => Some(value.clone()),
        Term::Path(path) => path.find(item).cloned(),
        Term::Size(path) => path.find(item).and_then(length_of),
        Term::Binary(function, left, right) => match (function, evaluate(left, item)?, evaluate(right, item)?) {
            (Function::Plus, Some(Value::Number(left)), Some(Value::Number(right))) => {
                Some(Value::Number(left.checked_add(&right)?))
            }
            (Function::Minus, Some(Value::Number(left)), Some(Value::Number(right))) => {
                Some(Value::Number(left.checked_sub(&right)?))
            }
            _ => None,
        },
    })
}
