//! `starling report`: any report that is gathered from the nodes. A new report therefore needs no command of its own.

use std::process::ExitCode;

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser};
use serde::Deserialize as _;
use serde_json::{Value, json};
use starling_admin::blob::Blob;
use starling_admin::declaration::Viewer;
use starling_admin::names::Names;
use starling_admin::probe::STATUS_LIMIT;
use starling_admin::shared::Unavailable;
use starling_admin::surveyed_reports;
use starling_core::name::{BucketType, ObjectKey};
use starling_dynamodb::table::bucket_of;

use crate::args::Global;
use crate::connect::admin::AdminSession;
use crate::connect::session::Session;
use crate::connect::table;
use crate::output::{Failure, Intent, Out};
use crate::report::generic::GenericReport;

const EXAMPLES: &str = "\
Examples:
  starling report busiest-keys
  starling report busiest-keys -o json | jq '.keys[0]'

The text shows the fields of the JSON. Most reports also have their own command, whose text is easier to read. The exit code is 0 \
even if the report shows a problem.";

/// Show a report about the cluster, with the same fields as /v1/NAME over HTTP
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ReportArgs {
    /// The name of the report
    #[arg(value_parser = names())]
    name: String,
}

pub async fn run(ReportArgs { name }: ReportArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let named = surveyed_reports().find(|(declaration, _)| declaration.name == name);
    let (_, report) = named.expect("clap accepts only the names of these reports");
    let AdminSession(survey) = AdminSession::open(global).await?;
    let seen_by = survey.view.seen_by.clone();
    let json = report.json(Box::pin(async { Ok(survey) }), Viewer::Asker).await;
    let mut json = json.map_err(|unavailable| match unavailable {
        Unavailable::NoCluster => Failure::no_cluster(&seen_by),
        Unavailable::Unreachable(error) => Failure::from_client(error, Intent::Read, &Names::default()),
    })?;
    if !out.is_json() {
        make_item_keys_readable(&mut json, global, out).await?;
    }
    out.print(&GenericReport(json))?;
    Ok(ExitCode::SUCCESS)
}

/// Replaces each stored item key in the report's list `keys` with the item's real key.
async fn make_item_keys_readable(report: &mut Value, global: &Global, out: &Out) -> Result<(), Failure> {
    let rows = report.get_mut("keys").and_then(Value::as_array_mut).into_iter().flatten();
    let items = Vec::from_iter(rows.filter_map(|row| Some((item_in(row)?, row))));
    if items.is_empty() {
        return Ok(());
    }
    let session = Session::open(global, STATUS_LIMIT).await?;
    for (key, row) in items {
        row["key"] = json!(Blob(table::shown(&key, &session, out).await.key().clone()));
    }
    Ok(())
}

fn item_in(row: &Value) -> Option<ObjectKey> {
    let name = row["bucket"].as_str().filter(|_| row["bucket_type"] == BucketType::Tables.to_string())?;
    ObjectKey::new(bucket_of(name).ok()?, Blob::deserialize(&row["key"]).ok()?.0).ok()
}

fn names() -> PossibleValuesParser {
    surveyed_reports().map(|(declaration, _)| PossibleValue::new(declaration.name).help(declaration.summary)).into()
}
