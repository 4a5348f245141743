//! Encryption and point-in-time recovery. Starling has both by other means: encrypted disks and continuous backups. A node
//! cannot verify them, so it stores these options only if the operator says that the cluster has them.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::request::object;
use super::{Context, ensure};
use crate::Result;
use crate::json::{self, Parameters};

const MAX_RECOVERY_DAYS: i64 = 35;
const MAX_KEY_BYTES: usize = 2048;

/// Only an [`Entry`](crate::catalog::Entry) of format 2 stores these options.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Safeguards {
    pub(super) encryption: Option<Encryption>,
    pub(super) recovery: Option<Recovery>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Encryption {
    /// `KMSMasterKeyId`. Starling only returns it in the table's description.
    key: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Recovery {
    days: u8,
}

impl Encryption {
    /// Returns `None` without `SSESpecification`, and `Some(None)` if encryption is switched off.
    pub fn read(given: &mut Parameters<'_>, context: &Context<'_>) -> Result<Option<Option<Encryption>>> {
        object(given, "SSESpecification", |specification| {
            let kind = specification.choice("SSEType", &[("KMS", ()), ("AES256", ())])?;
            let key = specification.optional::<String>("KMSMasterKeyId")?;
            let fits = key.as_ref().is_none_or(|key| key.len() <= MAX_KEY_BYTES);
            ensure(fits, format_args!("KMSMasterKeyId has at most {MAX_KEY_BYTES} bytes"))?;
            let is_enabled = specification.optional("Enabled")?;
            let is_clear = is_enabled.is_some() || (kind.is_none() && key.is_none());
            ensure(is_clear, "SSESpecification needs `Enabled` beside a type or a key")?;
            if is_enabled != Some(true) {
                return Ok(None);
            }
            check_vouched_for("SSESpecification", context).map(|()| Some(Encryption { key }))
        })
    }

    pub fn describe(&self) -> Value {
        let mut description = json!({ "Status": "ENABLED", "SSEType": "KMS" });
        self.key.iter().for_each(|key| description["KMSMasterKeyArn"] = json!(key));
        description
    }
}

impl Recovery {
    /// None if recovery is switched off.
    pub fn read(given: &mut Parameters<'_>, context: &Context<'_>) -> Result<Option<Recovery>> {
        const NAME: &str = "PointInTimeRecoverySpecification";
        let read = object(given, NAME, |specification| {
            let days = specification.optional("RecoveryPeriodInDays")?.unwrap_or(MAX_RECOVERY_DAYS);
            if !specification.required::<bool>("PointInTimeRecoveryEnabled")? {
                return Ok(None);
            }
            let fits = (1..=MAX_RECOVERY_DAYS).contains(&days);
            ensure(fits, format_args!("RecoveryPeriodInDays must be from 1 to {MAX_RECOVERY_DAYS}"))?;
            check_vouched_for("Point-in-time recovery", context)?;
            Ok(Some(Recovery { days: days as u8 }))
        });
        read?.ok_or_else(|| json::missing(NAME))
    }

    /// Leaves out the restorable times, which only the backup's target knows.
    pub fn describe(recovery: Option<Recovery>) -> Value {
        let description = match recovery {
            Some(Recovery { days }) => json!({ "PointInTimeRecoveryStatus": "ENABLED", "RecoveryPeriodInDays": days }),
            None => json!({ "PointInTimeRecoveryStatus": "DISABLED" }),
        };
        // DynamoDB reports this status as enabled for every table, and tools wait for it before they turn recovery on.
        json!({ "ContinuousBackupsDescription": {
            "ContinuousBackupsStatus": "ENABLED",
            "PointInTimeRecoveryDescription": description,
        } })
    }
}

fn check_vouched_for(option: &str, context: &Context<'_>) -> Result<()> {
    ensure(
        context.is_encrypted_and_backed_up,
        format_args!(
            "{option} needs the setting `encrypted_and_backed_up = \"on\"` on the nodes. With it, the operator says that \
             the disks are encrypted, and that `starling backup create --follow` runs"
        ),
    )
}
