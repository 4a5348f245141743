//! Secondary indexes.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod attributes;
mod catalog;
mod mismatches;
mod queries;
mod terms;
mod unindexed;

use starling_core::index::{Scalar, Source};
use starling_core::name::{BucketName, BucketType, ObjectKey};

fn bucket() -> BucketName {
    "b".parse::<BucketName>().unwrap().with_type(BucketType::Ordered)
}

fn key(name: impl Into<bytes::Bytes>) -> ObjectKey {
    ObjectKey::new(bucket(), name.into()).unwrap()
}

fn source(fields: &[&str]) -> Source {
    Source::of_fields(fields).unwrap()
}

fn scalar(json: &str) -> Scalar {
    Scalar::from_json(json).unwrap()
}
