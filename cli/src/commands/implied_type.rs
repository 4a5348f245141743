//! Keeps a command without `--type` away from the wrong bucket.
//!
//! If the bucket of the implied type has no keys, but another type has keys under that name, the user has probably left out
//! `--type`. A write then fails, and never changes its type. A read uses the other type, if there is only one.
//!
//! One node answers from its own store whether it has a record of the bucket, even a tombstone. Only if it has none, the
//! command pays for listings: in a new bucket, or in a bucket so small that all its keys are on other nodes.
//!
//! The check must not cost availability. So the command goes ahead if the cluster does not answer within a quarter of the
//! timeout, or if the user may not list the bucket.

use std::collections::BTreeSet;

use clap::Args;
use futures::future::join_all;
use starling_admin::network;
use starling_core::bucket_type::{TypeProperties, Values};
use starling_core::name::{BucketName, BucketType};
use starling_proto::control::call;

use crate::args::{BucketArg, Global, type_parser};
use crate::commands::other_types::{has_keys, namesakes};
use crate::connect::login::log_in;
use crate::connect::session::Session;
use crate::output::{Failure, Out};

/// The `--type` of a command, which remembers whether the user has given it.
#[derive(Debug, Clone, Copy, Args)]
pub struct TypeChoice {
    /// The bucket type [default: default]
    #[arg(long = "type", value_name = "TYPE", value_parser = type_parser())]
    pub named_type: Option<BucketType>,
    #[arg(skip)]
    pub implied: BucketType,
}

/// Whether a command accepts a type.
pub type Accepts = fn(&TypeProperties) -> bool;

pub const ANY_TYPE: Accepts = |_| true;
pub const STRICT_TYPES: Accepts = |row| row.values == Values::Register;

/// An empty bucket, and the buckets with keys that the user may have meant.
struct Mistake {
    empty: BucketName,
    meant: Vec<BucketName>,
}

impl TypeChoice {
    pub fn named(bucket_type: BucketType) -> TypeChoice {
        TypeChoice { named_type: Some(bucket_type), implied: bucket_type }
    }

    pub fn bucket_type(self) -> BucketType {
        self.named_type.unwrap_or(self.implied)
    }

    /// The types that the user may have meant. The commands of `starling strict` accept fewer types than their general forms.
    pub fn among(self, general: Accepts) -> Accepts {
        if self.implied.properties().uses_paxos() { STRICT_TYPES } else { general }
    }
}

impl BucketArg {
    /// Like [`check`], unless the user has named the type.
    pub async fn check_implied(&self, global: &Global, session: &Session) -> Result<(), Failure> {
        check(self.bucket_type.is_none().then(|| self.name()), ANY_TYPE, global, session).await
    }

    /// Like [`resolve`], unless the user has named the type.
    pub async fn resolve_implied(&mut self, global: &Global, session: &Session, out: &Out) -> Result<(), Failure> {
        if self.bucket_type.is_none() {
            self.bucket_type = Some(resolve(&self.name(), ANY_TYPE, global, session, out).await?);
        }
        Ok(())
    }
}

/// Fails if one of these buckets has no keys, but a bucket of the same name and an accepted type has.
pub async fn check(
    buckets: impl IntoIterator<Item = BucketName>,
    accepts: Accepts,
    global: &Global,
    session: &Session,
) -> Result<(), Failure> {
    find_mistake(buckets.into_iter().collect(), accepts, global, session).await.map_or(Ok(()), |it| Err(it.failure()))
}

/// The type that a read uses. Fails if the bucket has no keys, and several other types have.
pub async fn resolve(
    bucket: &BucketName,
    accepts: Accepts,
    global: &Global,
    session: &Session,
    out: &Out,
) -> Result<BucketType, Failure> {
    let Some(mistake) = find_mistake([bucket.clone()].into(), accepts, global, session).await else {
        return Ok(bucket.bucket_type());
    };
    let [only] = mistake.meant.as_slice() else { return Err(mistake.failure()) };
    out.note(format!(
        "using `--type {}`, because no other bucket named {} has keys",
        only.bucket_type(),
        only.as_str()
    ));
    Ok(only.bucket_type())
}

async fn find_mistake(
    buckets: BTreeSet<BucketName>,
    accepts: Accepts,
    global: &Global,
    session: &Session,
) -> Option<Mistake> {
    if buckets.is_empty() {
        return None;
    }
    let limit = session.time_left() / 4;
    let search = async {
        let node = network::connect_first(&log_in(global).ok()?.addresses).await.ok()?;
        for bucket in buckets {
            if node.ask(call::lacks_bucket(bucket.clone()), limit).await.ok()?
                && let Some(mistake) = list_namesakes(bucket, accepts, session).await
            {
                return Some(mistake);
            }
        }
        None
    };
    tokio::time::timeout(limit, Box::pin(search)).await.ok()?
}

async fn list_namesakes(bucket: BucketName, accepts: Accepts, session: &Session) -> Option<Mistake> {
    let client = session.client();
    let look = async |other: BucketName| has_keys(&client, &other).await?.then_some(other);
    let others = namesakes(&bucket).filter(|other| accepts(other.properties()));
    let meant: Vec<BucketName> = join_all(others.map(look)).await.into_iter().flatten().collect();
    // A node stores only its own partitions, so the bucket may have keys elsewhere.
    (!meant.is_empty() && !has_keys(&client, &bucket).await?).then_some(Mistake { empty: bucket, meant })
}

impl Mistake {
    fn failure(&self) -> Failure {
        let (name, implied) = (self.empty.as_str(), self.empty.bucket_type());
        let flags: Vec<String> = self.meant.iter().map(|other| format!("`--type {}`", other.bucket_type())).collect();
        let message = format!(
            "nothing was done: the bucket {name} of type `{implied}` is empty, but a bucket of another type has the same \
             name and has keys"
        );
        Failure::failed(message).hint(format!(
            "use {} for the existing keys, or `--type {implied}` for the empty bucket",
            flags.join(" or ")
        ))
    }
}
