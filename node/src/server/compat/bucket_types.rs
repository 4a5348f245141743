//! Keeps bucket types out of control replies if the caller has not announced them, because it could not decode their names.
//!
//! Reports leave such buckets out, or name them without their type. The calls of another region are refused instead.

use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::region::RegionLink;
use starling_core::ring::{EntryChecksum, LogDecree, LogEntry};
use starling_proto::compat::releases::{UPGRADE_PATH, is_too_old};
use starling_proto::hello::{Features, Hello};
use starling_proto::region::{RegionError, RegionsStatus, TailPage};

/// The bucket types that the other side of a connection can decode.
#[derive(Clone, Copy)]
pub struct KnownTypes {
    features: Features,
}

/// The checksums of the last log entry that a connection has read. They link the next page to that entry.
#[derive(Default)]
pub struct LogTip {
    stored: Option<EntryChecksum>,
    sent: Option<EntryChecksum>,
}

impl KnownTypes {
    pub fn of(hello: &Hello) -> KnownTypes {
        KnownTypes { features: hello.features }
    }

    pub fn is_client_without_ordered_types(self) -> bool {
        !self.features.include(Features::ORDERED)
    }

    pub fn include(self, bucket: &BucketName) -> bool {
        self.features.include(Features::of_type(bucket.bucket_type()))
    }

    /// The node of another region introduces itself as a client, so the hello cannot refuse it.
    ///
    /// # Errors
    /// The caller's release is too old for a link. The calling region shows the message.
    pub fn check_region(self) -> Result<(), RegionError> {
        if !is_too_old(self.features) {
            return Ok(());
        }
        Err(RegionError::Invalid(format!("the other region refuses this region's release as too old: {UPGRADE_PATH}")))
    }

    /// An edit changes the checksum of an entry, and `cluster apply` verifies the chain. So all later entries get new parents.
    pub fn adapt_log(self, mut entries: Vec<LogEntry>, tip: &mut LogTip) -> Vec<LogEntry> {
        for entry in &mut entries {
            let stored = Some(entry.checksum());
            if entry.parent == tip.stored {
                entry.parent = tip.sent;
            }
            if let LogDecree::Regions(mesh) = &mut entry.decree {
                mesh.links.values_mut().for_each(|link| self.adapt_link(link));
            }
            *tip = LogTip { stored, sent: Some(entry.checksum()) };
        }
        entries
    }

    pub fn adapt_regions(self, mut status: RegionsStatus) -> RegionsStatus {
        for part in &mut status.links {
            self.adapt_link(&mut part.link);
            if let Some((bucket, _)) = &mut part.set_aside_because {
                *bucket = self.name_of(bucket);
            }
        }
        status
    }

    /// Keeps all keys, because an operator who sees an empty tail may empty the region.
    pub fn adapt_tail(self, mut page: TailPage) -> TailPage {
        for unshipped in &mut page.keys {
            let (bucket, key) = (self.name_of(unshipped.key.bucket()), unshipped.key.key().clone());
            unshipped.key = ObjectKey::new(bucket, key).expect("a key is valid in buckets of all types");
        }
        page
    }

    fn adapt_link(self, link: &mut RegionLink) {
        link.filling = link.filling.iter().map(|bucket| self.name_of(bucket)).collect();
    }

    /// Drops only an unknown type and keeps the name, so that an unfinished fill does not look finished.
    fn name_of(self, bucket: &BucketName) -> BucketName {
        if self.include(bucket) { bucket.clone() } else { bucket.clone().with_type(BucketType::Default) }
    }
}
