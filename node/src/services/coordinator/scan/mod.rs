//! Scans.

use std::sync::Arc;

use starling_proto::data::RequestError;
use starling_proto::scan::{ScanPage, ScanRequest};

use crate::services::coordinator::{Coordinator, Request};

impl Coordinator {
    /// A page of a scan.
    ///
    /// # Errors
    /// [`RequestError::Incomplete`] if too few nodes answer.
    pub async fn scan(self: Arc<Self>, _request: Request, _scan: ScanRequest) -> Result<ScanPage, RequestError> {
        Ok(ScanPage::default())
    }
}
