//! The value of a sibling.
//!
//! To give values a new attribute, add a field to [`ValueOptions`]. The encoding, the hash and the record format follow
//! from that.

use bytes::Bytes;

use crate::metadata::Metadata;
use crate::options::Options as _;
use crate::request::ValueHash;
use crate::wall::WallTime;

/// What a write stores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Live(LiveValue),
    Tombstone,
}

/// A value that is not a tombstone. It may have expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveValue {
    bytes: Bytes,
    until: Option<WallTime>,
    /// Boxed, because most values have no attributes. Never holds empty attributes.
    attributes: Option<Box<Attributes>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Attributes {
    metadata: Metadata,
    options: ValueOptions,
}

crate::options! {
    /// Further attributes of a value. They are replicated with the value.
    ///
    /// A node stores a value without the optional fields that it does not know. Read repair and anti-entropy compare only
    /// clocks, so they never restore these fields. A field that changes what readers see must therefore be required.
    ///
    /// A node refuses a value with a required option that it does not know. So a new required option needs a feature
    /// bit, and nodes must refuse to write the option while a member lacks that bit.
    pub struct ValueOptions {
        /// The sibling is a [`TtlExtension`](super::TtlExtension) that begins at this time.
        required 1 => pub extends_from: Option<WallTime>,
    }
}

impl Value {
    /// The expiry time of a value that only records a removal, such as the reset of a counter. Listings and tombstone GC then
    /// know from an outline that readers see no value.
    pub(crate) const NEVER_LIVE: WallTime = WallTime(0);

    pub fn new(bytes: Bytes, until: Option<WallTime>, metadata: Metadata) -> Value {
        Value::with_options(bytes, until, metadata, ValueOptions::default())
    }

    /// A value without an expiry time and without metadata.
    pub fn live(bytes: Bytes) -> Value {
        Value::Live(LiveValue { bytes, until: None, attributes: None })
    }

    pub fn with_options(bytes: Bytes, until: Option<WallTime>, metadata: Metadata, options: ValueOptions) -> Value {
        let has_attributes = !metadata.is_empty() || !options.is_empty();
        let attributes = has_attributes.then(|| Box::new(Attributes { metadata, options }));
        Value::Live(LiveValue { bytes, until, attributes })
    }

    /// The same value with this expiry time. A tombstone is returned unchanged.
    pub fn expiring_at(self, until: WallTime) -> Value {
        match self {
            Value::Live(live) => Value::Live(LiveValue { until: Some(until), ..live }),
            Value::Tombstone => Value::Tombstone,
        }
    }

    /// The hash leaves out the expiry time, because each node that a retry reaches computes a different time.
    pub fn hash(&self) -> ValueHash {
        match (self.bytes(), self.attributes()) {
            (None, _) => ValueHash::of_tombstone(),
            (Some(bytes), None) => ValueHash::of_live(bytes),
            (Some(bytes), Some(Attributes { metadata, options })) => ValueHash::of_annotated(bytes, metadata, options),
        }
    }

    /// The user data, even if it has expired; none for a tombstone.
    pub fn bytes(&self) -> Option<&Bytes> {
        self.as_live().map(|live| &live.bytes)
    }

    /// The expiry time, if the value has one.
    pub fn until(&self) -> Option<WallTime> {
        self.as_live()?.until
    }

    /// The metadata, unless it is empty.
    pub fn metadata(&self) -> Option<&Metadata> {
        Some(&self.attributes()?.metadata).filter(|metadata| !metadata.is_empty())
    }

    /// The options, unless they are empty.
    pub fn options(&self) -> Option<&ValueOptions> {
        Some(&self.attributes()?.options).filter(|options| !options.is_empty())
    }

    /// Whether this is a live value that never expires.
    pub fn is_permanent(&self) -> bool {
        self.as_live().is_some_and(|live| live.until.is_none())
    }

    /// The size of the user data and the metadata, in bytes.
    pub fn size(&self) -> usize {
        self.bytes().map_or(0, Bytes::len) + self.metadata().map_or(0, |metadata| metadata.as_bytes().len())
    }

    /// The value without its user data and metadata.
    pub(super) fn outline(&self) -> Value {
        let Value::Live(LiveValue { until, .. }) = self else { return Value::Tombstone };
        Value::with_options(Bytes::new(), *until, Metadata::default(), self.options().cloned().unwrap_or_default())
    }

    fn as_live(&self) -> Option<&LiveValue> {
        match self {
            Value::Live(live) => Some(live),
            Value::Tombstone => None,
        }
    }

    fn attributes(&self) -> Option<&Attributes> {
        self.as_live()?.attributes.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(content_type: &str) -> Value {
        Value::new("{}".into(), None, Metadata::new([("content-type", content_type)]).unwrap())
    }

    #[test]
    fn empty_metadata_equals_no_metadata() {
        assert_eq!(typed("application/octet-stream"), Value::live("{}".into()));
        let expiring = typed("text/plain").expiring_at(WallTime(5));
        assert_eq!(expiring.outline(), Value::live(Bytes::new()).expiring_at(WallTime(5)));
    }

    #[test]
    fn the_hash_depends_on_the_metadata_but_not_on_the_expiry_time() {
        assert_ne!(typed("text/plain").hash(), typed("application/json").hash());
        assert_eq!(typed("text/plain").hash(), typed("text/plain").expiring_at(WallTime(5)).hash());
    }

    #[test]
    fn metadata_counts_towards_the_size_and_expires_with_its_value() {
        assert_eq!(typed("a/b").size(), "{}content-type:a/b\n".len());
        assert!(typed("a/b").is_permanent() && !typed("a/b").expiring_at(WallTime(5)).is_permanent());
        assert!(!Value::Tombstone.is_permanent());
    }

    #[test]
    fn attributes_add_only_a_pointer_to_a_value() {
        assert_eq!(size_of::<Value>(), size_of::<(Bytes, Option<WallTime>, usize)>());
    }
}
