//! Fuzzes everything that an untrusted caller can send on a connection: the login, the hello, and the framed messages
//! of each service.
#![no_main]

use std::io::Cursor;

use futures::StreamExt as _;
use libfuzzer_sys::fuzz_target;
use starling_proto::compat::control::{ControlServiceRequest, ControlServiceResponse};
use starling_proto::compat::data as data_1;
use starling_proto::connection::{MAX_MESSAGE_BYTES, ReceiveBudget, channel};
use starling_proto::control::{ControlRequest, ControlResponse};
use starling_proto::data::{DataServiceRequest, DataServiceResponse};
use starling_proto::hello::{self, Class};
use starling_proto::login;
use starling_proto::peer::{PeerServiceRequest, PeerServiceResponse};

fuzz_target!(|bytes: &[u8]| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let _ = login::accept(&mut Cursor::new(bytes.to_vec())).await;
        let _ = hello::accept(&mut Cursor::new(bytes.to_vec())).await;
        let budget = ReceiveBudget::new(MAX_MESSAGE_BYTES);
        let stream = || Cursor::new(bytes.to_vec());
        let mut data = channel::<_, DataServiceRequest, DataServiceResponse>(stream(), Class::Data, &budget);
        while let Some(Ok(_)) = data.next().await {}
        let mut old_data = channel::<_, data_1::DataServiceRequest, data_1::DataServiceResponse>(stream(), Class::Data, &budget);
        while let Some(Ok(_)) = old_data.next().await {}
        let mut peer = channel::<_, PeerServiceRequest, PeerServiceResponse>(stream(), Class::Bulk, &budget);
        while let Some(Ok(_)) = peer.next().await {}
        let mut control =
            channel::<_, ControlServiceRequest, ControlServiceResponse>(stream(), Class::Control, &budget);
        while let Some(Ok(_)) = control.next().await {}
        let mut control = channel::<_, ControlRequest, ControlResponse>(stream(), Class::Control, &budget);
        while let Some(Ok(call)) = control.next().await {
            // Decodes the arguments and the options.
            let _ = ControlServiceRequest::try_from(&call.request.message);
        }
    });
});
