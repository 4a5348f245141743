//! Values in JSON, which secondary indexes need.

mod finite;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use starling_core::metadata::CONTENT_TYPE;

use self::finite::Finite;
use crate::error::invalid;
use crate::scan::Entry;
use crate::{Action, Bucket, ClientError, Error, Fetched, Metadata, Put, Stored};

const JSON: &str = "application/json";

impl Bucket {
    /// Like [`Bucket::put`], with the value as JSON and the content type `application/json`.
    ///
    /// ```no_run
    /// # async fn example(users: starling_client::Bucket) -> Result<(), starling_client::Error> {
    /// users.put_json("ann", &serde_json::json!({ "city": "Bern" }))?.await?;
    /// let ann: Option<serde_json::Value> = users.get("ann").await?.json()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if JSON cannot hold the value, as with `NaN` or an infinity.
    pub fn put_json(&self, key: impl Into<Bytes>, value: &(impl Serialize + ?Sized)) -> Result<Put, ClientError> {
        Ok(self.put(key, encode(value)?).metadata(json_metadata()))
    }

    /// Like [`Bucket::update`], for a value in JSON.
    ///
    /// # Errors
    /// The errors of [`Bucket::update`], [`Bucket::put_json`] and [`Fetched::json`].
    pub async fn update_json<T: Serialize + DeserializeOwned>(
        &self,
        key: impl Into<Bytes>,
        mut change: impl FnMut(Option<T>) -> T,
    ) -> Result<Stored, Error> {
        self.read_modify_write(key.into(), json_metadata(), move |read| Ok(encode(&change(read.json()?))?)).await
    }
}

impl Action {
    /// Like [`Bucket::put_json`]. A value that JSON cannot hold is reported when the transaction is sent.
    pub fn put_json(bucket: &Bucket, key: impl Into<Bytes>, value: &(impl Serialize + ?Sized)) -> Action {
        match encode(value) {
            Ok(json) => Action::put(bucket, key, json).with_metadata(json_metadata()),
            Err(error) => Action::invalid(error),
        }
    }
}

impl Fetched {
    /// The only value, read as JSON. None if the key has no value.
    ///
    /// # Errors
    /// [`ErrorKind::UnresolvedSiblings`](crate::ErrorKind::UnresolvedSiblings) if the key has several values, and
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if the value is not JSON of this type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        decode_only(self.values().collect())
    }
}

impl Entry {
    /// The only value, read as JSON.
    ///
    /// # Errors
    /// As for [`Fetched::json`], and if the entry has no value.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let missing = || invalid("the entry has no value: the key is deleted, or the values were not asked for").into();
        decode_only(self.values().collect())?.ok_or_else(missing)
    }
}

/// Keeps the content type of an earlier `put_json`, unless `given` has its own.
pub(crate) fn with_json_type_of(earlier: Option<&Metadata>, given: Metadata) -> Metadata {
    let is_json = earlier.is_some_and(|earlier| earlier.fields().any(|field| field == (CONTENT_TYPE, JSON)));
    if !is_json || given.fields().any(|(name, _)| name == CONTENT_TYPE) {
        return given;
    }
    Metadata::new(given.fields().chain([(CONTENT_TYPE, JSON)])).unwrap_or(given.clone())
}

/// Whether the media type is `application/json`, or a type such as `application/ld+json`.
pub(crate) fn is_json_type(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default().trim_end();
    essence.rsplit(['/', '+']).next() == Some("json")
}

fn json_metadata() -> Metadata {
    Metadata::new([(CONTENT_TYPE, JSON)]).expect("the field is short")
}

fn encode(value: &(impl Serialize + ?Sized)) -> Result<Bytes, ClientError> {
    let json = value.serialize(Finite).and_then(|()| serde_json::to_vec(value));
    json.map(Bytes::from).map_err(|error| invalid(format!("the value cannot be written as JSON: {error}")))
}

/// The error leaves out serde's text, which may quote the value.
fn decode_only<T: DeserializeOwned>(values: Vec<&Bytes>) -> Result<Option<T>, Error> {
    if values.len() > 1 {
        return Err(Error::unresolved_siblings(values.len()));
    }
    values.first().map(|value| serde_json::from_slice(value)).transpose().map_err(|error| {
        let problem = if error.is_data() { "does not fit the type" } else { "is not JSON" };
        invalid(format!("the value {problem}, at line {}, column {}", error.line(), error.column())).into()
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Serialize)]
    enum Reading {
        Levels { all: Vec<Option<f32>> },
    }

    #[test]
    fn a_number_that_json_lacks_is_refused_at_any_depth() {
        let nested = |level| BTreeMap::from([("a", (1, Reading::Levels { all: vec![None, Some(level)] }))]);
        assert_eq!(encode(&nested(0.5)).unwrap(), r#"{"a":[1,{"Levels":{"all":[null,0.5]}}]}"#);
        assert!(encode(&nested(f32::NAN)).unwrap_err().to_string().contains("NaN"));
        assert!(encode(&f64::INFINITY).is_err());
    }

    #[test]
    fn a_read_fails_without_quoting_the_value() {
        let read = |values: &[&'static str]| {
            let values: Vec<Bytes> = values.iter().map(|value| Bytes::from(*value)).collect();
            decode_only::<u8>(values.iter().collect()).map_err(|error| error.to_string())
        };
        assert_eq!((read(&[]), read(&["7"])), (Ok(None), Ok(Some(7))));
        assert!(read(&["7", "8"]).unwrap_err().contains("2 siblings"));
        for value in [r#""secret""#, "secret"] {
            assert!(!read(&[value]).unwrap_err().contains("secret"));
        }
    }
}
