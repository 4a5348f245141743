//! The arguments of a request for one key of a typed bucket.

use clap::Args;
use starling_core::name::{BucketType, ObjectKey};

use crate::args::{Global, KeyArgs, Timeout};
use crate::connect::session::Session;
use crate::output::Failure;

#[derive(Debug, Args)]
pub struct KeyRequest {
    #[command(flatten)]
    pub place: KeyArgs,
    #[command(flatten)]
    pub timeout: Timeout,
    /// Print the steps of the request on all nodes, with their times
    #[arg(long)]
    pub trace: bool,
}

impl KeyRequest {
    pub async fn open(&self, bucket_type: BucketType, global: &Global) -> Result<(ObjectKey, Session), Failure> {
        Ok((self.place.object(bucket_type)?, Session::open(global, self.timeout.timeout).await?))
    }
}
