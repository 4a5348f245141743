//! Keeps exported siblings out of last-write-wins buckets. The last line of a key would win there, but an export has no
//! timestamps, so that line may hold the oldest value.

use starling_core::name::BucketName;
use starling_import::{Content, Source};

use crate::output::Failure;

/// Reads the whole export, in which the siblings of a key follow each other.
pub fn refuse_any(mut export: Source, file: &str, bucket: &BucketName) -> Result<(), Failure> {
    let mut previous: Option<Content> = None;
    while let Some(record) = export.next_record()? {
        let Ok(content) = record.content else { continue };
        if previous.is_some_and(|previous| previous.key == content.key && previous.value != content.value) {
            let line = record.line;
            return Err(Failure::failed(format!(
                "{file} has siblings, the first on line {line}, but {bucket} is last-write-wins, and an export does not say \
                 which sibling was written last"
            ))
            .hint("import it into a bucket that keeps siblings, or export again after `starling bucket overwrite`"));
        }
        previous = Some(content);
    }
    Ok(())
}
