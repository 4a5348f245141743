//! The calls of the control service that change something, as the audit log describes them.

use std::fmt::Display;

use starling_proto::control::{ControlServiceRequest as Request, ControlServiceResponse as Response};

/// None for a call that changes nothing, or that is recorded where it is carried out.
pub fn describe(request: &Request) -> Option<String> {
    Some(match request {
        Request::Init { .. } => "create the cluster".to_owned(),
        Request::Adopt { layout } => format!("adopt the first layout of cluster {}", layout.cluster()),
        Request::Stage { changes } => format!("stage: {}", list(changes)),
        Request::Unstage {} => "discard the staged changes".to_owned(),
        Request::Commit { .. } => "commit the staged changes".to_owned(),
        Request::Repair { scope } => match &scope.bucket {
            Some(bucket) => format!("repair bucket {}", bucket.as_str()),
            None => "repair".to_owned(),
        },
        Request::Register { request } | Request::RegisterConfirmed { request } => {
            format!("register directory {} for {}", request.directory, request.name)
        }
        Request::Set { request } => {
            format!("change {} of bucket {}", list(request.changes.keys()), request.bucket.as_str())
        }
        Request::Force { request } => format!("remove {} by force", list(&request.dead)),
        Request::Drain { wanted: true } => "drain the node".to_owned(),
        Request::Drain { wanted: false } => "end the drain of the node".to_owned(),
        Request::TakePlace {} => "replace the member's disk".to_owned(),
        Request::RestoreCopies { .. } | Request::PrepareRestored { .. } => "restore the cluster from copies".to_owned(),
        Request::Trouble { troubles: Some(_) } | Request::Silence { .. } => "inject faults".to_owned(),
        Request::ChangeAccess { .. }
        | Request::ExchangeSecurity { .. }
        | Request::Trouble { troubles: None }
        | Request::Status {}
        | Request::Cluster {}
        | Request::Candidate { .. }
        | Request::Layout {}
        | Request::Log { .. }
        | Request::Plan {}
        | Request::Transition {}
        | Request::Transfers {}
        | Request::Repairing { .. }
        | Request::Verify { .. }
        | Request::Filling {}
        | Request::Tombstones {}
        | Request::Settings {}
        | Request::ForcePlan { .. }
        | Request::Vitals {}
        | Request::Reach {}
        | Request::ReapedSince { .. }
        | Request::PeerHealth {}
        | Request::RefusedWrites {}
        | Request::ProcessUsage {}
        | Request::DisplacedNodes {}
        | Request::HttpAddress {}
        | Request::BusiestKeys {}
        | Request::Spans { .. }
        | Request::Whoami {}
        | Request::OidcLogin {}
        | Request::Accounts {}
        | Request::Problems {}
        | Request::Keyrings {} => return None,
    })
}

/// How a call that [`describe`] knows has ended.
pub fn outcome_of(response: &Response) -> Result<(), String> {
    match response {
        Response::Init(Err(error))
        | Response::Adopt(Err(error))
        | Response::Stage(Err(error))
        | Response::Unstage(Err(error))
        | Response::Commit(Err(error))
        | Response::Repair(Err(error))
        | Response::Set(Err(error))
        | Response::Force(Err(error))
        | Response::TakePlace(Err(error))
        | Response::RestoreCopies(Err(error))
        | Response::PrepareRestored(Err(error))
        | Response::Trouble(Err(error))
        | Response::Silence(Err(error)) => Err(error.to_string()),
        Response::Register(Err(error)) | Response::RegisterConfirmed(Err(error)) => Err(error.to_string()),
        _ => Ok(()),
    }
}

fn list(items: impl IntoIterator<Item: Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
