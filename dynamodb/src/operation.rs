//! The operations of DynamoDB and DynamoDB Streams: those that Starling serves, and what replaces the others.

use crate::json::shortened;
use crate::{Error, ErrorKind, Result};

macro_rules! operations {
    ($($group:ident($of_group:ident): $($name:ident),*;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Operation {
            $($group($of_group),)*
        }

        $(
            #[derive(Debug, Clone, Copy, PartialEq, Eq)]
            pub enum $of_group {
                $($name,)*
            }
        )*

        impl Operation {
            /// The error for an operation that Starling does not serve says what to use instead.
            pub fn named(name: &str) -> Result<Operation> {
                match name {
                    $($(stringify!($name) => Ok(Operation::$group($of_group::$name)),)*)*
                    _ => Err(refusal(name)),
                }
            }

            pub fn name(self) -> &'static str {
                match self {
                    $($(Operation::$group($of_group::$name) => stringify!($name),)*)*
                }
            }
        }
    };
}

operations! {
    Read(ReadOperation): GetItem, BatchGetItem, TransactGetItems;
    Write(WriteOperation): PutItem, UpdateItem, DeleteItem, BatchWriteItem, TransactWriteItems;
    Page(PageOperation): Query, Scan;
    Statement(StatementOperation): ExecuteStatement, BatchExecuteStatement, ExecuteTransaction;
    Control(ControlOperation):
        CreateTable, DescribeTable, UpdateTable, DeleteTable, ListTables,
        TagResource, UntagResource, ListTagsOfResource, UpdateTimeToLive, DescribeTimeToLive,
        DescribeLimits, DescribeEndpoints, DescribeContinuousBackups, UpdateContinuousBackups,
        DescribeContributorInsights, UpdateContributorInsights,
        DescribeKinesisStreamingDestination, DisableKinesisStreamingDestination,
        GetResourcePolicy, DeleteResourcePolicy,
        ListBackups, ListBulkOperations, ListContributorInsights, ListExports, ListGlobalTables, ListImports, ListStreams;
}

/// The names of refused operations, and the advice for them.
const REFUSED: [(&str, &str); 9] = [
    (
        "DescribeStream GetRecords GetShardIterator EnableKinesisStreamingDestination UpdateKinesisStreamingDestination",
        "follow a table's changes with `starling watch`",
    ),
    (
        "CreateGlobalTable DescribeGlobalTable DescribeGlobalTableSettings UpdateGlobalTable UpdateGlobalTableSettings \
         DescribeTableReplicaAutoScaling UpdateTableReplicaAutoScaling",
        "a table lives in one cluster, so spread that cluster's nodes over zones",
    ),
    ("CreateBackup DeleteBackup DescribeBackup", "use `starling backup`"),
    ("RestoreTableFromBackup RestoreTableToPointInTime", "use `starling restore`"),
    ("ExportTableToPointInTime DescribeExport", "use `starling export`"),
    ("ImportTable DescribeImport", "use `starling import`"),
    ("StartBulkPutItems CancelBulkOperation DescribeBulkOperation", "use BatchWriteItem or `starling import`"),
    ("PutResourcePolicy", "grant permissions with `starling role`"),
    ("SearchVectors", "feed a vector database from `starling watch`"),
];

impl Operation {
    /// The operation that the header `X-Amz-Target` names.
    pub fn of_target(target: &str) -> Result<Operation> {
        match target.split_once('.') {
            Some(("DynamoDB_20120810", name) | ("DynamoDBStreams_20120810", name @ "ListStreams")) => {
                Operation::named(name)
            }
            Some(("DynamoDBStreams_20120810", name)) => Err(refusal(name)),
            _ => Err(Error::new(ErrorKind::UnknownOperation, "X-Amz-Target must be DynamoDB_20120810.OPERATION")),
        }
    }

    /// The limit for the JSON of a request, which can be several times as large as its items.
    pub fn max_body_bytes(self) -> usize {
        match self {
            Operation::Write(WriteOperation::BatchWriteItem | WriteOperation::TransactWriteItems)
            | Operation::Statement(
                StatementOperation::BatchExecuteStatement | StatementOperation::ExecuteTransaction,
            ) => 16 << 20,
            Operation::Read(_) | Operation::Write(_) | Operation::Page(_) | Operation::Statement(_) => 4 << 20,
            Operation::Control(_) => 256 << 10,
        }
    }
}

fn refusal(name: &str) -> Error {
    let message = match REFUSED.iter().find(|(names, _)| names.split(' ').any(|refused| refused == name)) {
        Some((_, advice)) => format!("Starling does not support {name}: {advice}"),
        None => format!("The operation {} is unknown", shortened(name)),
    };
    Error::new(ErrorKind::UnknownOperation, message)
}
