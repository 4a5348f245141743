//! Rejects uses of `get`, `put`, `delete` and ranges that the bucket type does not support. Plain buckets support all uses.

use starling_client::Context;
use starling_core::bucket_type::Values;
use starling_core::datatype::DataType;
use starling_core::name::BucketType;
use starling_core::quorum::Level;

use crate::args::{ReadQuorum, WriteArgs};
use crate::commands::delete::{DeleteArgs, TypedDeleteArgs};
use crate::commands::get::GetArgs;
use crate::commands::put::PutArgs;
use crate::commands::range::Selection;
use crate::commands::range::delete::DeleteRangeArgs;
use crate::commands::strict::EMPTY_CONTEXT;
use crate::output::Failure;

const NEEDS_MAJORITY: &str = "strict keys and locks always need a majority of their primaries";

impl GetArgs {
    pub fn check_type(&self) -> Result<(), Failure> {
        let bucket_type = self.of.bucket_type();
        if !bucket_type.properties().uses_paxos() {
            return Ok(());
        }
        let quorums = [self.read.flags().as_slice(), &[("wait-repair", self.wait_repair)]].concat();
        if !bucket_type.properties().holds_locks() {
            return refuse(
                bucket_type,
                &quorums,
                "a strict read needs a majority; `starling strict get --stale` reads one replica",
            );
        }
        refuse(bucket_type, &quorums, NEEDS_MAJORITY)?;
        let views =
            [("raw", self.raw), ("explain", self.explain), ("trace", self.trace), ("replica", self.replica.is_some())];
        refuse(
            bucket_type,
            &views,
            "`-o json` prints the lock for scripts, and `starling locate --type locks` shows its replicas",
        )
    }
}

impl PutArgs {
    pub fn check_type(&self) -> Result<(), Failure> {
        let bucket_type = self.of.bucket_type();
        if let Some(command) = instead_of_put(bucket_type) {
            return Err(Failure::usage(format!("`put` does not apply to --type {bucket_type}"))
                .hint(format!("use `starling {command}`")));
        }
        if !bucket_type.properties().uses_paxos() {
            return Ok(());
        }
        refuse(bucket_type, &[("resolve", self.resolve)], "a strict key has no siblings: each put replaces its value")?;
        check_strict_write(bucket_type, &self.write, self.r, self.context.as_ref().or(self.if_context.as_ref()))
    }
}

impl TypedDeleteArgs {
    pub fn check_type(&self) -> Result<(), Failure> {
        let DeleteArgs { context, r, write, .. } = &self.delete;
        let Some(strict) = self.bucket_type.filter(|named| named.properties().uses_paxos()) else { return Ok(()) };
        check_strict_write(strict, write, *r, context.as_ref())
    }
}

impl Selection {
    pub fn check_type(&self) -> Result<(), Failure> {
        self.check_quorums(&self.read.flags())
    }

    fn check_quorums(&self, flags: &[(&str, bool)]) -> Result<(), Failure> {
        if self.bucket_type.properties().uses_paxos() {
            refuse(self.bucket_type, flags, NEEDS_MAJORITY)
        } else {
            Ok(())
        }
    }
}

impl DeleteRangeArgs {
    pub fn check_type(&self) -> Result<(), Failure> {
        self.selection.check_type()?;
        self.selection.check_quorums(&[("w", is_set(self.write.w)), ("pw", is_set(self.write.pw))])
    }
}

impl ReadQuorum {
    /// Each flag, and whether it was given. `--sloppy` comes first, because it sets `pr`.
    pub fn flags(&self) -> [(&'static str, bool); 3] {
        [("sloppy", self.sloppy.is_set), ("r", is_set(self.r)), ("pr", is_set(self.pr))]
    }
}

/// The command that changes a key, if the type takes no arbitrary values.
fn instead_of_put(bucket_type: BucketType) -> Option<&'static str> {
    match bucket_type.properties().values {
        Values::Merged(DataType::Counter) => Some("counters add BUCKET KEY NUMBER"),
        Values::Merged(DataType::Set) => Some("sets add BUCKET KEY ELEMENT"),
        Values::Merged(DataType::Map) => Some("maps update BUCKET KEY --set FIELD=TEXT"),
        Values::Lock => Some("lock acquire NAME --bucket BUCKET"),
        Values::Item => Some("import TABLE FILE --type tables"),
        Values::Siblings | Values::Register => None,
    }
}

fn check_strict_write(
    bucket_type: BucketType,
    write: &WriteArgs,
    r: Level,
    context: Option<&Context>,
) -> Result<(), Failure> {
    if context.is_some_and(|context| context.as_bytes().is_empty()) {
        return Err(Failure::usage(EMPTY_CONTEXT));
    }
    let quorums = [
        ("sloppy", write.sloppy.is_set),
        ("r", is_set(r)),
        ("w", is_set(write.quorum.w)),
        ("pw", is_set(write.quorum.pw)),
    ];
    refuse(bucket_type, &quorums, NEEDS_MAJORITY)?;
    refuse(bucket_type, &[("regions", write.regions.count > 1)], "strict keys and locks stay in their own region")
}

fn is_set(level: Level) -> bool {
    level != Level::Default
}

/// Refuses the first of these flags that was given.
pub fn refuse(bucket_type: BucketType, flags: &[(&str, bool)], hint: &str) -> Result<(), Failure> {
    match flags.iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => Err(Failure::usage(format!("--{flag} does not apply to --type {bucket_type}")).hint(hint)),
        None => Ok(()),
    }
}
