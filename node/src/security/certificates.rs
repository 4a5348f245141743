//! Reloads the node's certificates when their files change, and warns before they expire.

use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use starling_core::wall::WallTime;
use starling_proto::conditions::EXPIRY_WARNING;
use starling_security::NodeTls;

use crate::environment::Environment;
use crate::log_throttle::LogThrottle;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How often the same trouble is logged.
const WARNING_INTERVAL: Duration = Duration::from_secs(60 * 60);

pub async fn follow(tls: Arc<NodeTls>, environment: Environment) {
    let (mut expiry_warnings, mut last_error) = (LogThrottle::new(WARNING_INTERVAL), None);
    loop {
        let is_expiring = environment.wall.now().until(tls.expires()) < EXPIRY_WARNING;
        if is_expiring && expiry_warnings.admit(Instant::now()).is_some() {
            let expires = rfc3339(tls.expires());
            tracing::warn!(%expires, "a certificate of this node expires within 30 days: renew it (`starling certs renew`)");
        }
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let reloading = Arc::clone(&tls);
        let reloaded = environment.block(move || reloading.reload().map_err(|error| error.to_string())).await;
        match reloaded.unwrap_or_else(|panic| Err(panic.to_string())) {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!(expires = %rfc3339(tls.expires()), "reloaded the certificates");
                (expiry_warnings, last_error) = (LogThrottle::new(WARNING_INTERVAL), None);
            }
            Err(error) if last_error.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot reload the certificates; the previous ones stay in use");
                last_error = Some(error);
            }
        }
    }
}

pub fn rfc3339(time: WallTime) -> humantime::Rfc3339Timestamp {
    /// The end of the year 9999, beyond which there is no such text.
    const LAST: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time.0.min(LAST)))
}
