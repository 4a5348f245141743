//! What exists only because of earlier releases: record formats that are no longer written, and the format marker that
//! stops an older release from opening a store that it cannot read.

use starling_core::codec::DecodeError;
use starling_core::name::{BucketName, BucketType};
use starling_core::replica::Record;
use starling_core::ring::LogDecree;
use starling_core::strict::{Involvement, Register};

use crate::record::{Body, decode_body};

/// The format byte of the store's `identity` entry.
///
/// An older release would mistake a record in an unknown format for damage, and a salvage would drop that record. But
/// every release reads the `identity` entry first, and refuses to start if the entry has an unknown format. So this
/// format is raised before or together with the first record that needs it, and it is never lowered.
///
/// | format | records in the store | read by |
/// | --- | --- | --- |
/// | 1 | formats 1 to 5 | every release; a start raises it to 2 |
/// | 2 | formats 1 to 6 | 5c3b54d and later |
/// | 3 | formats 1 to 7; records, settings and GC promises may name typed buckets; the layout log may link regions | c5a66c9 and later |
/// | 4 | also extensions of TTLs, receipts of retries, ordered buckets, secondary indexes, transactions, and tables | c6244a5b and later |
/// | 5 | also copies of the tables' entries, whose fence an older release would ignore, and cuts | builds after c6244a5b |
///
/// The table of bucket types says which format each type needs, and may add formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoreFormat(pub u8);

impl Default for StoreFormat {
    fn default() -> StoreFormat {
        StoreFormat::WITHOUT_OPTIONS
    }
}

impl StoreFormat {
    const WITHOUT_OPTIONS: StoreFormat = StoreFormat(2);
    const WITH_OPTIONS: StoreFormat = StoreFormat(3);
    const WITH_TTL_EXTENSIONS: StoreFormat = StoreFormat(4);
    pub const WITH_INDEXES: StoreFormat = StoreFormat(4);
    const WITH_TRANSACTIONS: StoreFormat = StoreFormat(4);
    const WITH_RECEIPTS: StoreFormat = StoreFormat(4);
    pub const WITH_TABLE_FENCE: StoreFormat = StoreFormat(5);
    pub const WITH_CUTS: StoreFormat = StoreFormat(5);

    pub fn newest() -> StoreFormat {
        let of_types = BucketType::ALL.iter().map(|of| StoreFormat(of.properties().store_format));
        of_types.fold(StoreFormat::WITH_TABLE_FENCE, Ord::max)
    }

    /// The oldest format that can hold this bucket.
    pub fn for_bucket(bucket: &BucketName) -> StoreFormat {
        StoreFormat(bucket.properties().store_format)
    }

    pub fn for_record(record: &Record) -> StoreFormat {
        match record.has_options() {
            _ if Register::names_cut(&record.object) => StoreFormat::WITH_CUTS,
            _ if record.object.has_receipts() => StoreFormat::WITH_RECEIPTS,
            _ if Involvement::of(&record.object) != Involvement::None => StoreFormat::WITH_TRANSACTIONS,
            true if record.object.has_extension() => StoreFormat::WITH_TTL_EXTENSIONS,
            true => StoreFormat::WITH_OPTIONS,
            false => StoreFormat::WITHOUT_OPTIONS,
        }
    }

    pub fn for_decree(decree: &LogDecree) -> StoreFormat {
        let LogDecree::Regions(mesh) = decree else { return StoreFormat::WITHOUT_OPTIONS };
        let filling = mesh.links.values().flat_map(|link| &link.filling);
        filling.map(StoreFormat::for_bucket).fold(StoreFormat::WITH_OPTIONS, Ord::max)
    }

    /// The format to write from now on, if `stored` is on disk. None if this build does not know `stored`.
    pub fn after(stored: u8) -> Option<StoreFormat> {
        (1..=StoreFormat::newest().0).contains(&stored).then(|| StoreFormat(stored).max(StoreFormat::default()))
    }
}

/// Decodes the body of a record in one of the formats 1 to 5. Each format left out the parts that its records did not have.
/// None for any other format.
pub(crate) fn decode_old_record(format: u8, body: &[u8]) -> Option<Result<Body<'_>, DecodeError>> {
    Some(match format {
        1 => decode_body(body).map(|fields| (None, None, None, fields)),
        2 => decode_body(body).map(|(hinted_in, fields)| (None, None, Some(hinted_in), fields)),
        3 => decode_body(body).map(|(class, hinted_in, fields)| (Some(class), None, hinted_in, fields)),
        4 => decode_body(body).map(|(marked_by, hinted_in, fields)| (None, Some(marked_by), hinted_in, fields)),
        5 => decode_body(body),
        _ => return None,
    })
}
