//! `starling report`: any report that is gathered from the nodes. A new report therefore needs no command of its own.

use std::process::ExitCode;

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser};
use starling_admin::declaration::Viewer;
use starling_admin::names::Names;
use starling_admin::shared::Unavailable;
use starling_admin::surveyed_reports;

use crate::args::Global;
use crate::connect::admin::AdminSession;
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
    let json = json.map_err(|unavailable| match unavailable {
        Unavailable::NoCluster => Failure::no_cluster(&seen_by),
        Unavailable::Unreachable(error) => Failure::from_client(error, Intent::Read, &Names::default()),
    })?;
    out.print(&GenericReport(json))?;
    Ok(ExitCode::SUCCESS)
}

fn names() -> PossibleValuesParser {
    surveyed_reports().map(|(declaration, _)| PossibleValue::new(declaration.name).help(declaration.summary)).into()
}
