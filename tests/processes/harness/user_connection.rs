//! One connection of a user to one secure node. It never retries or reconnects, so a test sees every admission and
//! denial.

use starling_client::ClientTls;
use starling_core::ids::RequestId;
use starling_proto::RpcError;
use starling_proto::data::GetRequest;
use starling_proto::hello::HelloError;
use starling_proto::login::{Denied, DeniedKind};
use starling_recorder::DirectClient;

use crate::{Cluster, eventually, object_key, put_request};

pub struct UserConnection(DirectClient);

/// What a node has done with a login or a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// The call passed the permission check. The request itself may still have failed.
    Admitted,
    Denied(Denied),
    NoAnswer(String),
}

impl Admission {
    pub fn of_call<T>(answer: &Result<T, RpcError>) -> Admission {
        match answer {
            Ok(_) => Admission::Admitted,
            Err(RpcError::Server(error)) if let Some(denied) = Denied::of(error) => Admission::Denied(denied),
            Err(error) => Admission::NoAnswer(error.to_string()),
        }
    }

    /// The kind of the denial, or `None` if there was no denial.
    pub fn kind(&self) -> Option<DeniedKind> {
        match self {
            Admission::Denied(denied) => Some(denied.kind),
            Admission::Admitted | Admission::NoAnswer(_) => None,
        }
    }

    /// Repeats an attempt until the node admits it, or denies it for good.
    pub async fn settled<F: Future<Output = Admission>>(mut attempt: impl FnMut() -> F) -> Result<(), Denied> {
        eventually("the node admits or denies it", || {
            let admission = attempt();
            async {
                match admission.await {
                    Admission::Admitted => Ok(Ok(())),
                    Admission::Denied(denied) if !denied.kind.is_temporary() => Ok(Err(denied)),
                    other => Err(format!("{other:?}")),
                }
            }
        })
        .await
    }
}

impl Cluster {
    /// Tries to log in once.
    pub async fn try_log_in(&self, index: usize, tls: &ClientTls) -> Result<UserConnection, Admission> {
        DirectClient::dial_over(tls, self.address(index)).await.map(UserConnection).map_err(|error| match error {
            HelloError::Denied(denied) => Admission::Denied(denied),
            other => Admission::NoAnswer(other.to_string()),
        })
    }

    /// Tries until the node admits the login, or denies it for good.
    pub async fn log_in(&self, index: usize, tls: &ClientTls) -> Result<UserConnection, Denied> {
        eventually("the node admits or denies the login", || async {
            match self.try_log_in(index, tls).await {
                Ok(connection) => Ok(Ok(connection)),
                Err(Admission::Denied(denied)) if !denied.kind.is_temporary() => Ok(Err(denied)),
                Err(other) => Err(format!("{other:?}")),
            }
        })
        .await
    }
}

impl UserConnection {
    pub async fn read(&self, bucket: &str) -> Admission {
        let get = GetRequest::new(object_key(bucket, "k"));
        Admission::of_call(&self.0.try_get(get).await)
    }

    pub async fn write(&self, bucket: &str) -> Admission {
        Admission::of_call(&self.0.try_put(put_request(bucket, "k", "v", RequestId(1))).await)
    }
}
