//! Parses the control operations, and checks all that does not depend on an existing table.

use serde_json::value::RawValue;
use starling_core::index::IndexId;
use starling_core::name::BucketName;
use starling_core::wall::WallTime;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::schema::{AttributeTypes, MAX_GLOBAL_INDEXES, MAX_LOCAL_INDEXES};
use super::settings::{Capacity, Settings};
use super::{
    Census, Index, KeySchema, Report, Safeguards, Table, TableId, TableUpdate, bucket_of, describe, ensure,
    name_in_arn, tags,
};
use crate::json::{self, Parameters};
use crate::{ControlOperation, Result};

const MAX_LISTED_TABLES: i64 = 100;
const MAX_REGION_BYTES: usize = 64;
const DEFAULT_REGION: &str = "us-east-1";

/// What a request needs besides its body.
#[derive(Debug, Clone, Copy, Default)]
pub struct Context<'a> {
    /// The id of a new table, and the seed for the ids of new indexes.
    pub random: u64,
    pub now: WallTime,
    /// The region that the client has signed for.
    pub region: &'a str,
    /// The host and port that the client has called.
    pub address: &'a str,
    /// The node's setting `encrypted_and_backed_up`.
    pub is_encrypted_and_backed_up: bool,
}

#[derive(Debug)]
pub enum ControlRequest {
    Change(BucketName, TableChange),
    Describe(BucketName, Report),
    List(ListTables),
    /// The response, which depends on no table.
    Answered(Vec<u8>),
}

#[derive(Debug)]
pub enum TableChange {
    Create(Box<Table>),
    Update(Box<TableUpdate>),
    Delete,
}

#[derive(Debug)]
pub struct ListTables {
    pub after: Option<BucketName>,
    pub limit: usize,
}

impl ControlRequest {
    pub fn parse(operation: ControlOperation, body: &[u8], context: &Context<'_>) -> Result<ControlRequest> {
        read_all(Parameters::of_body(body)?, |given| ControlRequest::read(operation, given, context))
    }

    fn read(operation: ControlOperation, given: &mut Parameters<'_>, context: &Context<'_>) -> Result<ControlRequest> {
        use ControlRequest::{Answered, Change, Describe, List};
        let update = |name, update| Change(name, TableChange::Update(Box::new(update)));
        Ok(match operation {
            ControlOperation::CreateTable => {
                let table = new_table(given, context)?;
                Change(table.name.clone(), TableChange::Create(Box::new(table)))
            }
            ControlOperation::DeleteTable => Change(table_name(given)?, TableChange::Delete),
            ControlOperation::UpdateTable => update(table_name(given)?, TableUpdate::of_table(given, context)?),
            ControlOperation::UpdateTimeToLive => update(table_name(given)?, TableUpdate::of_ttl(given, context)?),
            ControlOperation::TagResource => update(resource(given)?, TableUpdate::of_new_tags(given)?),
            ControlOperation::UntagResource => update(resource(given)?, TableUpdate::of_removed_tags(given)?),
            ControlOperation::DescribeTable => Describe(table_name(given)?, Report::Table),
            ControlOperation::DescribeTimeToLive => Describe(table_name(given)?, Report::Ttl),
            ControlOperation::ListTagsOfResource => Describe(resource(given)?, Report::Tags),
            ControlOperation::DescribeContinuousBackups => Describe(table_name(given)?, Report::ContinuousBackups),
            ControlOperation::DescribeKinesisStreamingDestination => Describe(table_name(given)?, Report::Kinesis),
            ControlOperation::DescribeContributorInsights => {
                Describe(table_name(given)?, Report::ContributorInsights { index: given.optional("IndexName")? })
            }
            ControlOperation::UpdateContinuousBackups => {
                update(table_name(given)?, TableUpdate::of_recovery(given, context)?)
            }
            ControlOperation::UpdateContributorInsights => {
                let enables =
                    required_choice(given, "ContributorInsightsAction", &[("ENABLE", true), ("DISABLE", false)])?;
                ensure(!enables, "Starling does not support Contributor Insights: use the metrics and the dashboard")?;
                given.optional::<String>("ContributorInsightsMode")?;
                Describe(table_name(given)?, Report::ContributorInsights { index: given.optional("IndexName")? })
            }
            ControlOperation::DisableKinesisStreamingDestination => {
                given.raw("EnableKinesisStreamingConfiguration");
                Describe(table_name(given)?, Report::DisabledKinesis { stream: given.required("StreamArn")? })
            }
            ControlOperation::GetResourcePolicy => Describe(resource(given)?, Report::Policy),
            ControlOperation::DeleteResourcePolicy => Describe(resource(given)?, Report::DeletedPolicy),
            ControlOperation::ListBackups => empty_list(given, "BackupSummaries"),
            ControlOperation::ListBulkOperations => empty_list(given, "BulkOperationsSummaryList"),
            ControlOperation::ListContributorInsights => empty_list(given, "ContributorInsightsSummaries"),
            ControlOperation::ListExports => empty_list(given, "ExportSummaries"),
            ControlOperation::ListGlobalTables => empty_list(given, "GlobalTables"),
            ControlOperation::ListImports => empty_list(given, "ImportSummaryList"),
            ControlOperation::ListStreams => empty_list(given, "Streams"),
            ControlOperation::ListTables => List(ListTables::read(given)?),
            ControlOperation::DescribeLimits => Answered(describe::limits()),
            ControlOperation::DescribeEndpoints => Answered(describe::endpoints(context.address)),
        })
    }
}

impl Table {
    /// The table that the body of a CreateTable request defines, in the default region.
    pub fn from_request(body: &[u8], id: TableId) -> Result<Table> {
        read_all(Parameters::of_body(body)?, |given| new_table(given, &Context { random: id.0, ..Context::default() }))
    }
}

impl TableChange {
    /// Whether requests for items behave differently afterwards, so that leases have to end first.
    pub fn outdates_leases(&self) -> bool {
        matches!(self, TableChange::Update(update) if update.changes_indexes())
    }
}

impl ListTables {
    fn read(given: &mut Parameters<'_>) -> Result<ListTables> {
        let limit = given.optional("Limit")?.unwrap_or(MAX_LISTED_TABLES);
        ensure((1..=MAX_LISTED_TABLES).contains(&limit), format_args!("Limit must be from 1 to {MAX_LISTED_TABLES}"))?;
        let after = given.optional::<String>("ExclusiveStartTableName")?.as_deref().map(bucket_of).transpose()?;
        Ok(ListTables { after, limit: limit as usize })
    }
}

impl Context<'_> {
    pub(super) fn index_id(&self, name: &str) -> IndexId {
        IndexId(xxh3_64_with_seed(name.as_bytes(), self.random))
    }

    /// Clients sign for any text as their region, but not all text fits into an ARN.
    fn region_for_arn(&self) -> &str {
        let fits = (1..=MAX_REGION_BYTES).contains(&self.region.len()) && !self.region.contains(':');
        if fits { self.region } else { DEFAULT_REGION }
    }
}

fn new_table(given: &mut Parameters<'_>, context: &Context<'_>) -> Result<Table> {
    let (name, types) = (table_name(given)?, AttributeTypes::read(given)?);
    let (key, mut indexes) = (KeySchema::read_elements(given, &types, 1)?, Vec::new());
    for (list, limit, is_local) in
        [("LocalSecondaryIndexes", MAX_LOCAL_INDEXES, true), ("GlobalSecondaryIndexes", MAX_GLOBAL_INDEXES, false)]
    {
        let is_given = given.has(list);
        let of_kind = objects(given, list, limit, |index| Index::read(index, &types, is_local, context))?;
        ensure(!(is_given && of_kind.is_empty()), format_args!("{list} must not be empty"))?;
        indexes.extend(of_kind);
    }
    let mut table = Table {
        name,
        id: TableId(context.random),
        key,
        indexes,
        ttl: None,
        created: context.now,
        region: context.region_for_arn().to_owned(),
        capacity: Capacity::default(),
        is_infrequent_access: false,
        is_protected: false,
        census: Census::default(),
        safeguards: Safeguards::default(),
        tags: tags::read(given)?,
    };
    Settings::read(given, context)?.apply_to_new(&mut table)?;
    types.check_all_used(&table)?;
    table.check_definition()?;
    Ok(table)
}

/// Answers a request that lists a feature which Starling lacks. Tools send such requests along with their real work.
/// The list is always empty, so no filter can change the response.
fn empty_list(given: &mut Parameters<'_>, name: &str) -> ControlRequest {
    given.ignore_rest();
    ControlRequest::Answered(describe::empty_list(name))
}

fn table_name(given: &mut Parameters<'_>) -> Result<BucketName> {
    bucket_of(&given.required::<String>("TableName")?)
}

fn resource(given: &mut Parameters<'_>) -> Result<BucketName> {
    let arn: String = given.required("ResourceArn")?;
    ensure(name_in_arn(&arn).is_some(), "ResourceArn must be the TableArn that DescribeTable returns")?;
    bucket_of(&arn)
}

/// Reads a parameter that is an object.
pub(super) fn object<'a, T>(
    given: &mut Parameters<'a>,
    name: &str,
    read: impl FnOnce(&mut Parameters<'a>) -> Result<T>,
) -> Result<Option<T>> {
    given.raw(name).map(|json| read_all(Parameters::of(name, json)?, read)).transpose()
}

/// Reads a parameter that is a list of objects. An absent list counts as empty.
pub(super) fn objects<'a, T>(
    given: &mut Parameters<'a>,
    name: &str,
    limit: usize,
    read: impl Fn(&mut Parameters<'a>) -> Result<T>,
) -> Result<Vec<T>> {
    list(given, name, limit)?.into_iter().map(|json| read_all(Parameters::of(name, json)?, &read)).collect()
}

pub(super) fn texts(given: &mut Parameters<'_>, name: &str, limit: usize) -> Result<Vec<String>> {
    list(given, name, limit)?.into_iter().map(|text| json::scalar(name, text)).collect()
}

pub(super) fn required_choice<T: Copy>(given: &mut Parameters<'_>, name: &str, choices: &[(&str, T)]) -> Result<T> {
    given.choice(name, choices)?.ok_or_else(|| json::missing(name))
}

fn list<'a>(given: &mut Parameters<'a>, name: &str, limit: usize) -> Result<Vec<&'a RawValue>> {
    given.raw(name).map_or(Ok(Vec::new()), |list| json::elements(name, list, limit))
}

fn read_all<'a, T>(mut given: Parameters<'a>, read: impl FnOnce(&mut Parameters<'a>) -> Result<T>) -> Result<T> {
    let value = read(&mut given)?;
    given.finish().map(|()| value)
}
