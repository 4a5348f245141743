//! Serves the control service of protocol 1.

use std::io::ErrorKind;

use starling_proto::ServerError;
use starling_proto::compat::control::{ControlServiceRequest, ControlServiceResponse};
use starling_proto::control::ControlRequest;

use crate::server::control_service::Control;

pub async fn answer(control: Control, request: ControlServiceRequest) -> Result<ControlServiceResponse, ServerError> {
    let request = ControlRequest::from(&request);
    let response = control.answer(request.clone()).await?;
    ControlServiceResponse::translate(&request, &response).map_err(|error| {
        ServerError::new(ErrorKind::Other, format!("the reply needs a newer client: {}", error.reason()))
    })
}
