//! Splits a request into one part for each action, without parsing items and expressions. So a caller without the
//! permission causes little work, and only one parsed item is in memory at a time.

use std::collections::BTreeSet;

use serde_json::value::RawValue;
use starling_core::access::Need;
use starling_core::name::BucketName;
use starling_core::transaction::MAX_KEYS;

use super::capacity::Capacity;
use crate::json::{self, Member, Parameters};
use crate::table::bucket_of;
use crate::{Error, ReadOperation, Result, WriteOperation};

pub(super) const MAX_BATCH_READS: usize = 100;
const MAX_BATCH_WRITES: usize = 25;
const MAX_TOKEN_CHARACTERS: usize = 36;

pub struct Envelope<'a> {
    /// Never empty.
    pub(super) parts: Vec<Part<'a>>,
    pub(super) capacity: Capacity,
    pub(super) wants_collections: bool,
    pub(super) token: Option<String>,
}

pub(super) struct Part<'a> {
    pub kind: Kind,
    pub table: BucketName,
    pub parameters: Parameters<'a>,
    /// In a batch: the table's name or ARN and this part, as the client has sent them.
    pub original: Option<Member<'a>>,
    /// Set if `TableName` is an ARN.
    pub arn: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Get,
    Page,
    Put,
    Update,
    Delete,
    Check,
}

impl<'a> Envelope<'a> {
    /// # Errors
    /// The request is malformed, or has too many parts.
    pub fn of_reads(operation: ReadOperation, body: &'a [u8]) -> Result<Envelope<'a>> {
        let (envelope, parameters) = Envelope::open(body)?;
        envelope.with_parts(match operation {
            ReadOperation::GetItem => vec![Part::new(Kind::Get, parameters)?],
            ReadOperation::BatchGetItem => batch_reads(only("RequestItems", parameters)?)?,
            ReadOperation::TransactGetItems => actions(parameters, &[("Get", Kind::Get)])?,
        })
    }

    /// # Errors
    /// The request is malformed, or has too many parts.
    pub fn of_writes(operation: WriteOperation, body: &'a [u8]) -> Result<Envelope<'a>> {
        let (mut envelope, mut parameters) = Envelope::open(body)?;
        let metrics = parameters.choice("ReturnItemCollectionMetrics", &[("NONE", false), ("SIZE", true)])?;
        envelope.wants_collections = metrics.unwrap_or_default();
        let parts = match operation {
            WriteOperation::PutItem => vec![Part::new(Kind::Put, parameters)?],
            WriteOperation::UpdateItem => vec![Part::new(Kind::Update, parameters)?],
            WriteOperation::DeleteItem => vec![Part::new(Kind::Delete, parameters)?],
            WriteOperation::BatchWriteItem => batch_writes(only("RequestItems", parameters)?)?,
            WriteOperation::TransactWriteItems => {
                envelope.token = token(&mut parameters)?;
                let kinds = [
                    ("ConditionCheck", Kind::Check),
                    ("Put", Kind::Put),
                    ("Update", Kind::Update),
                    ("Delete", Kind::Delete),
                ];
                actions(parameters, &kinds)?
            }
        };
        envelope.with_parts(parts)
    }

    /// # Errors
    /// The request is malformed.
    pub fn of_page(body: &'a [u8]) -> Result<Envelope<'a>> {
        let (envelope, parameters) = Envelope::open(body)?;
        envelope.with_parts(vec![Part::new(Kind::Page, parameters)?])
    }

    pub fn tables(&self) -> BTreeSet<&BucketName> {
        self.parts.iter().map(|part| &part.table).collect()
    }

    /// A write that can reveal what an item holds also needs the permission to read.
    pub fn needs(&self) -> Vec<Need> {
        // A transaction with only checks still stores a verdict, so it needs the permission to write.
        let checks_need_write = self.parts.iter().all(|part| part.kind == Kind::Check);
        let mut needs = Vec::new();
        for Part { kind, table, parameters, .. } in &self.parts {
            let of_part: &[fn(BucketName) -> Need] = match kind {
                Kind::Page => &[Need::List, Need::Read],
                Kind::Put | Kind::Delete if !reveals_item(parameters) => &[Need::Write],
                Kind::Check if checks_need_write => &[Need::Write, Need::Read],
                Kind::Put | Kind::Delete | Kind::Update => &[Need::Write, Need::Read],
                Kind::Get | Kind::Check => &[Need::Read],
            };
            needs.extend(of_part.iter().map(|need| need(table.clone())));
        }
        needs
    }

    fn open(body: &'a [u8]) -> Result<(Envelope<'a>, Parameters<'a>)> {
        let mut parameters = Parameters::of_body(body)?;
        let capacity = Capacity::asked_in(&mut parameters)?;
        Ok((Envelope { parts: Vec::new(), capacity, wants_collections: false, token: None }, parameters))
    }

    fn with_parts(mut self, parts: Vec<Part<'a>>) -> Result<Envelope<'a>> {
        for Part { table, original, arn, .. } in &parts {
            let given = arn.as_deref().or(original.as_ref().map(|(name, _)| name.as_ref()));
            given
                .filter(|given| *given != table.as_str())
                .into_iter()
                .for_each(|arn| self.capacity.note_arn(table, arn));
        }
        if parts.is_empty() { Err(no_items()) } else { Ok(Envelope { parts, ..self }) }
    }
}

impl<'a> Part<'a> {
    fn new(kind: Kind, mut parameters: Parameters<'a>) -> Result<Part<'a>> {
        let given = parameters.required::<String>("TableName")?;
        let table = bucket_of(&given)?;
        let arn = (given != table.as_str()).then_some(given);
        Ok(Part { kind, table, parameters, original: None, arn })
    }
}

pub(super) fn no_items() -> Error {
    Error::validation("A batch or a transaction needs at least one item, and so does each table of a batch")
}

fn reveals_item(parameters: &Parameters<'_>) -> bool {
    parameters.has("ConditionExpression")
        || parameters.has("Expected")
        || parameters.peek("ReturnValues").is_some_and(|json| json.get() != r#""NONE""#)
}

fn only<'a>(name: &str, mut parameters: Parameters<'a>) -> Result<&'a RawValue> {
    let json = parameters.required_raw(name)?;
    parameters.finish().map(|()| json)
}

fn token(parameters: &mut Parameters<'_>) -> Result<Option<String>> {
    let token = parameters.optional::<String>("ClientRequestToken")?;
    if token.as_ref().is_some_and(|token| !(1..=MAX_TOKEN_CHARACTERS).contains(&token.chars().count())) {
        return Err(Error::validation(format!("ClientRequestToken has 1 to {MAX_TOKEN_CHARACTERS} characters")));
    }
    Ok(token)
}

/// One part for each table.
fn batch_reads(tables: &RawValue) -> Result<Vec<Part<'_>>> {
    let parts = json::members("RequestItems", tables, MAX_BATCH_READS)?.into_iter().map(|(name, json)| {
        let (table, parameters) = (bucket_of(&name)?, Parameters::of("RequestItems", json)?);
        Ok(Part { kind: Kind::Get, table, parameters, original: Some((name, json)), arn: None })
    });
    parts.collect()
}

fn batch_writes(tables: &RawValue) -> Result<Vec<Part<'_>>> {
    let mut parts = Vec::new();
    for (name, list) in json::members("RequestItems", tables, MAX_BATCH_WRITES)? {
        let (table, requests) = (bucket_of(&name)?, json::elements("RequestItems", list, MAX_BATCH_WRITES)?);
        requests.first().ok_or_else(no_items)?;
        for json in requests {
            let (kind, parameters) = one_of(json, &[("PutRequest", Kind::Put), ("DeleteRequest", Kind::Delete)])?;
            parts.push(Part {
                kind,
                table: table.clone(),
                parameters,
                original: Some((name.clone(), json)),
                arn: None,
            });
        }
    }
    json::within_limit("RequestItems", parts, MAX_BATCH_WRITES)
}

fn actions<'a>(parameters: Parameters<'a>, kinds: &[(&str, Kind)]) -> Result<Vec<Part<'a>>> {
    let actions = json::elements("TransactItems", only("TransactItems", parameters)?, MAX_KEYS)?;
    actions.into_iter().map(|json| one_of(json, kinds).and_then(|(kind, of)| Part::new(kind, of))).collect()
}

fn one_of<'a>(json: &'a RawValue, kinds: &[(&str, Kind)]) -> Result<(Kind, Parameters<'a>)> {
    let mut outer = Parameters::of("An action", json)?;
    let found = kinds.iter().find_map(|(name, kind)| Some((name, *kind, outer.raw(name)?)));
    let Some((name, kind, inner)) = found.filter(|_| outer.finish().is_ok()) else {
        let names: Vec<_> = kinds.iter().map(|(name, _)| *name).collect();
        return Err(Error::validation(format!("Each action needs exactly one of {}", names.join(", "))));
    };
    Ok((kind, Parameters::of(name, inner)?))
}
