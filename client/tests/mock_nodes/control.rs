//! The control calls that a mock node answers, and how the client talks to a node of protocol 1.

use std::time::Duration;

use starling_client::{ClientError, ControlClient, ErrorKind};
use starling_core::change::Change;
use starling_core::options::NoOptions;
use starling_proto::compat;
use starling_proto::compat::control::{ControlServiceRequest as Old, ControlServiceResponse as OldResponse};
use starling_proto::control::{ControlError, ControlRequest, ControlResponse, call};
use tarpc::RequestName as _;

use crate::node::{MockNode, layout, listener, member, view};

const WITHIN: Duration = Duration::from_secs(30);

impl MockNode {
    pub fn answer_control(&self, request: &ControlRequest) -> ControlResponse {
        macro_rules! reply {
            ($reply:expr) => {
                ControlResponse::new(&($reply, NoOptions {}))
            };
        }
        macro_rules! argument {
            () => {
                request.body::<(_, NoOptions)>().unwrap().0
            };
        }
        match request.name() {
            "ControlService.cluster" => reply!(&*self.view),
            "ControlService.log" => reply!(Ok::<_, ControlError>(self.ring.log(argument!()))),
            "ControlService.stage" => reply!(self.ring.stage(argument!())),
            "ControlService.unstage" => reply!(Ok::<_, ControlError>(self.ring.unstage())),
            "ControlService.commit" => reply!(self.ring.commit(argument!())),
            "ControlService.transition" => reply!(Ok::<_, ControlError>(self.ring.transition())),
            "ControlService.transfers" => ControlResponse::new(&()),
            other => unreachable!("no test calls {other}"),
        }
    }

    pub fn answer_as_5c3b54d(&self, request: &Old) -> OldResponse {
        match request {
            Old::Cluster {} => OldResponse::Cluster((*self.view).clone()),
            Old::Stage { changes } => OldResponse::Stage(self.ring.stage(changes.clone())),
            Old::Tombstones {} => OldResponse::Tombstones(Err(ControlError::Invalid("it does not serve".to_owned()))),
            other => unreachable!("no test calls {other:?}"),
        }
    }
}

async fn node_of_protocol_1() -> ControlClient {
    let (listener, address) = listener().await;
    let members = (1..=4).map(|number| member(number, address.clone())).collect();
    tokio::spawn(MockNode { protocol: compat::PROTOCOL, ..MockNode::new(view(layout(members))) }.serve(listener));
    ControlClient::connect(&address).await.unwrap()
}

#[tokio::test]
async fn arguments_replies_and_errors_are_translated_for_a_node_of_protocol_1() {
    let control = node_of_protocol_1().await;
    assert_eq!(control.ask(call::cluster(), WITHIN).await.unwrap().seen_by.as_str(), "n1");
    let changes = vec![Change::Leave("n4".parse().unwrap())];
    assert_eq!(control.stage(changes.clone(), WITHIN).await.unwrap().changes, changes);
    assert_eq!(control.tombstones(WITHIN).await.unwrap_err().to_string(), "it does not serve");
}

#[tokio::test]
async fn a_later_call_is_not_sent_to_a_node_of_protocol_1() {
    let control = node_of_protocol_1().await;
    let refused = control.problems(WITHIN).await.unwrap_err();
    let words = format!("the node at {} is of an earlier build: upgrade it first", control.address());
    assert!(matches!(&refused, ClientError::Invalid(text) if text.starts_with(&words)), "{refused}");
    assert_eq!(control.ask(call::problems(), WITHIN).await.unwrap_err().kind(), ErrorKind::Unsupported);
    assert_eq!(control.oidc_login(WITHIN).await.unwrap(), None);
    control.cluster(WITHIN).await.unwrap();
}

#[tokio::test]
async fn after_a_reply_that_cannot_be_decoded_the_outcome_is_unknown_and_the_connection_stays() {
    let (listener, address) = listener().await;
    let members = (1..=4).map(|number| member(number, address.clone())).collect();
    tokio::spawn(MockNode::new(view(layout(members))).serve(listener));
    let control = ControlClient::connect(&address).await.unwrap();
    // The mock answers this call with an empty reply.
    let error = control.ask(call::transfers(), WITHIN).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
    assert!(error.to_string().contains("cannot decode the answer"), "{error}");
    control.cluster(WITHIN).await.unwrap();
}
