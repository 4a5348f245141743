//! The network of the harness and its clients. It uses plain TCP until a test switches it to TLS.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use futures::future::BoxFuture;
use starling_client::ClientTls;
use starling_proto::hello::{Hello, HelloError, ServerHello};
use starling_proto::network::{BoxedStream, Network, Tcp};

#[derive(Default)]
pub struct Dialer {
    pub tls: OnceLock<ClientTls>,
}

impl Dialer {
    fn current(&self) -> &dyn Network {
        match self.tls.get() {
            Some(tls) => tls,
            None => &Tcp,
        }
    }
}

impl Network for Dialer {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        self.current().connect(address)
    }

    fn extra_time(&self) -> Duration {
        self.current().extra_time()
    }

    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        self.current().open(address, hello)
    }
}
