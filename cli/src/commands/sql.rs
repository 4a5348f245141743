//! `starling sql`.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use clap::Args;
use serde_json::value::RawValue;
use serde_json::{Value as Json, from_str, json};
use starling_admin::blob::controls_display;
use starling_dynamodb::partiql::{Mistake, Statement};
use starling_dynamodb::value::{Item, MAX_LEVELS, Value};

use crate::args::{Global, parse_duration, parse_limit};
use crate::connect::session::Session;
use crate::connect::table;
use crate::output::{Failure, Intent, Kind, Out, json_line};
use crate::report::range::json_around_entries;
use crate::report::sql::{PlainItem, Plan, Rows, SqlReport};

const EXAMPLES: &str = r#"Examples:
  starling sql "SELECT id FROM orders WHERE customer = 'ann' ORDER BY id DESC"
  starling sql 'SELECT * FROM orders."by-state" WHERE state = ?' --param open
  starling sql "INSERT INTO users VALUE {'id': 7, 'name': 'ann', 'visits': 0}"
  starling sql 'UPDATE users SET visits = visits + 1 WHERE id = 7'
  starling sql 'DELETE FROM users WHERE id = 7 RETURNING ALL OLD *'
  starling sql 'SELECT * FROM orders' --limit 20 -o json | jq '.items[].total'

Strings take single quotes, and names take double quotes if they need any. A SELECT scans the table unless it has = or IN on the partition key. A write names one item by its whole key. The exit code is 6 if the item of an INSERT exists, or if a WHERE clause of a write is not met."#;

/// People see the rows in tables of about this many rows, because a result can be larger than memory.
const ROWS_PER_TABLE: usize = 1000;
/// How much of a line is shown before and after a mistake.
const CONTEXT_CHARACTERS: usize = 60;

/// Read or change the items of a table with a PartiQL statement
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SqlArgs {
    /// A SELECT, INSERT, UPDATE or DELETE
    statement: String,
    /// The value for the next `?`. JSON such as 7, '"7"' or an array is read as JSON, and anything else as text
    #[arg(long = "param", value_name = "VALUE", allow_hyphen_values = true)]
    parameters: Vec<String>,
    /// Read all parameters as text
    #[arg(long, requires = "parameters")]
    text: bool,
    /// The maximum number of rows [default: all]
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    limit: Option<usize>,
    /// The longest time for each page, with retries
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    timeout: Duration,
}

struct ResultPage {
    plan: Plan,
    items: Vec<Item>,
    next: Option<Json>,
}

/// Prints the rows as they arrive.
struct Printer<'a> {
    out: &'a Out,
    plan: Plan,
    report: SqlReport,
    waiting: Vec<Item>,
}

pub async fn run(args: SqlArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let parameters = args.parameters.iter().map(|word| args.value_of(word)).collect::<Result<Vec<_>, _>>()?;
    let mut request = json!({ "Statement": args.statement, "ReturnPlan": true, "Limit": args.limit.map(page_limit) });
    request["Parameters"] = parameters.iter().map(dynamodb_json).collect();
    let statement = Statement::parse(&args.statement, parameters).map_err(|mistake| args.point_at(&mistake, out))?;
    statement.check_lookalikes().map_err(|mistake| args.point_at(&mistake, out))?;
    let session = Session::open(global, args.timeout).await?;
    let mut page = fetch(&session, &statement, &request).await?;
    if page.plan.scans() {
        out.warn(page.plan.scan_warning());
    }
    let mut printer = Printer { out, report: SqlReport::of(&page.plan), plan: page.plan.clone(), waiting: Vec::new() };
    loop {
        let room = args.limit.map_or(usize::MAX, |limit| limit - printer.report.count);
        let is_enough = page.items.len() >= room;
        printer.report.truncated = page.items.len() > room || (is_enough && page.next.is_some());
        page.items.truncate(room);
        printer.add(page.items)?;
        let Some(token) = page.next.filter(|_| !is_enough) else { return printer.finish() };
        request["NextToken"] = token;
        // `Limit` counts the items before the filter, so the limit grows while too few items match.
        request["Limit"] = json!(request["Limit"].as_u64().map(|limit| page_limit(4 * limit as usize)));
        page = match fetch(&session, &statement, &request).await {
            Ok(page) => page,
            Err(failure) => {
                printer.report.truncated = true;
                return printer.close().and(Err(failure));
            }
        };
    }
}

async fn fetch(session: &Session, statement: &Statement, request: &Json) -> Result<ResultPage, Failure> {
    let intent = if statement.is_select() { Intent::Read } else { Intent::Write(None) };
    let response = session.client().dynamodb("ExecuteStatement", request).await;
    let mut response = response.map_err(|error| table::failure(error, &statement.table, intent, session))?;
    let unreadable =
        |_: String| Failure::new(Kind::Internal, "cannot read the node's response: use a newer `starling`");
    let item = |json: &Json| Item::parse_row(json.to_string().as_bytes()).map_err(|error| unreadable(error.message));
    Ok(ResultPage {
        items: response["Items"].as_array().into_iter().flatten().map(item).collect::<Result<_, _>>()?,
        plan: serde_json::from_value(response["Plan"].take()).map_err(|error| unreadable(error.to_string()))?,
        next: response.get_mut("NextToken").map(Json::take),
    })
}

impl SqlArgs {
    fn value_of(&self, word: &str) -> Result<Value, Failure> {
        let Some(json) = from_str(word).ok().filter(|_| !self.text) else {
            return Ok(Value::Text(word.to_owned()));
        };
        value_of_plain(json, MAX_LEVELS)
            .map_err(|error| Failure::usage(format!("a parameter is invalid: {error}")).hint("--text reads it as text"))
    }

    /// Quotes the line of the mistake, and marks its place.
    fn point_at(&self, mistake: &Mistake, out: &Out) -> Failure {
        let line = self.statement.split('\n').nth(mistake.place.line - 1).unwrap_or_default();
        let before = (mistake.place.column - 1).min(CONTEXT_CHARACTERS);
        let shown = line.chars().skip(mistake.place.column - 1 - before).take(before + CONTEXT_CHARACTERS);
        let shown: String = shown.map(|character| if controls_display(character) { ' ' } else { character }).collect();
        let quotation = if out.is_json() { String::new() } else { format!("\n  {shown}\n  {}^", " ".repeat(before)) };
        Failure::usage(format!("{mistake}{quotation}")).hint("`starling sql --help` has examples")
    }
}

impl Printer<'_> {
    fn add(&mut self, items: Vec<Item>) -> Result<(), Failure> {
        if self.out.is_json() && !items.is_empty() {
            let before = if self.report.count == 0 { json_around_entries(&self.report).0 } else { ",".to_owned() };
            let lines = Vec::from_iter(items.iter().map(|item| json_line(&PlainItem::of(item, &self.plan))));
            self.out.raw(format!("{before}{}", lines.join(",")).as_bytes())?;
        }
        self.report.count += items.len();
        if !self.out.is_json() {
            self.waiting.extend(items);
        }
        let bytes: usize = self.waiting.iter().map(Item::size).sum();
        if self.waiting.len() >= ROWS_PER_TABLE || bytes >= 1 << 20 { self.show_table() } else { Ok(()) }
    }

    fn finish(mut self) -> Result<(), Failure> {
        if self.out.is_json() && self.report.count == 0 {
            return self.out.print(&self.report);
        }
        self.close()?;
        self.out.note(self.report.summary());
        Ok(())
    }

    /// Prints the rows that are still waiting, or the end of the JSON.
    fn close(&mut self) -> Result<(), Failure> {
        if self.out.is_json() && self.report.count > 0 {
            return self.out.raw(json_around_entries(&self.report).1.as_bytes());
        }
        self.show_table()
    }

    fn show_table(&mut self) -> Result<(), Failure> {
        let items = std::mem::take(&mut self.waiting);
        self.out.show(&Rows { items: &items, plan: &self.plan })
    }
}

/// Takes raw JSON, because a float would round long numbers.
fn value_of_plain(json: &RawValue, levels: usize) -> Result<Value, Box<dyn Error>> {
    let text = json.get();
    let inner = |json: &RawValue| value_of_plain(json, levels.checked_sub(1).ok_or("it is nested too deeply")?);
    Ok(match text.chars().next() {
        Some('[') => Value::List(from_str::<Vec<&RawValue>>(text)?.into_iter().map(inner).collect::<Result<_, _>>()?),
        Some('{') => {
            let entries = from_str::<BTreeMap<String, &RawValue>>(text)?.into_iter();
            Value::Map(entries.map(|(name, json)| inner(json).map(|value| (name, value))).collect::<Result<_, _>>()?)
        }
        Some('"') => Value::Text(from_str(text)?),
        Some('t' | 'f') => Value::Bool(from_str(text)?),
        Some('n') => Value::Null,
        _ => Value::Number(text.parse()?),
    })
}

fn dynamodb_json(value: &Value) -> Json {
    serde_json::from_slice(&value.to_json()).expect("a value is written as JSON")
}

/// SDKs hold `Limit` in 32 bits.
fn page_limit(items: usize) -> usize {
    items.min(i32::MAX as usize)
}
