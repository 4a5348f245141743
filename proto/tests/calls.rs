//! Calls over a connection: what each side promises, whether the other side is ours or tarpc's.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod buffered;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all, ready};
use futures::{FutureExt as _, StreamExt as _};
use starling_core::options::NoOptions;
use starling_proto::calls::client::{self, Caller};
use starling_proto::calls::server::serve;
use starling_proto::calls::{not_understood, undecodable_answer};
use starling_proto::connection::{ReceiveBudget, calls_at_once, channel, client_limits, client_transport, drive};
use starling_proto::hello::Class;
use starling_proto::liveness::{Liveness, SILENCE, Watched, WhenIdle};
use starling_proto::login::{Denied, DeniedKind};
use starling_proto::network::ByteStream;
use starling_proto::{CallContext, RpcError, call_within};
use tarpc::client::stub::Stub;
use tarpc::server::{Channel as _, Serve as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::buffered::Buffered;

#[tarpc::service]
trait Service {
    async fn echo(text: String) -> String;
    /// Answers after the test has given a permit.
    async fn wait() -> ();
    async fn panic() -> ();
}

type Client = ServiceClient<Caller<ServiceRequest, ServiceResponse>>;

#[derive(Clone)]
struct Server {
    permits: Arc<Semaphore>,
    /// Held by each handler of [`Service::wait`].
    waiting: Arc<()>,
}

impl Server {
    fn new() -> Server {
        Server { permits: Arc::new(Semaphore::new(0)), waiting: Arc::new(()) }
    }

    fn waiting(&self) -> usize {
        // The test and the task of the connection each hold one reference.
        Arc::strong_count(&self.waiting) - 2
    }

    async fn has_waiting(&self, number: usize) {
        while self.waiting() != number {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

impl Service for Server {
    async fn echo(self, _: CallContext, text: String) -> String {
        text
    }

    async fn wait(self, _: CallContext) {
        self.permits.acquire().await.unwrap().forget();
    }

    async fn panic(self, _: CallContext) {
        panic!("a test asked for this panic");
    }
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(task))
}

fn serve_here(stream: impl ByteStream, server: &Server) -> AbortOnDropHandle<()> {
    let service = server.clone().serve();
    spawn(async move {
        let handle = |context, request| Box::pin(service.clone().serve(context, request));
        serve(stream, Class::Data, &ReceiveBudget::new(1 << 30), handle).await;
    })
}

fn serve_by_tarpc(stream: DuplexStream, server: &Server) -> AbortOnDropHandle<()> {
    let service = server.clone().serve();
    spawn(drive(channel(stream, Class::Data, &ReceiveBudget::new(1 << 30)).execute(service)))
}

fn call_here(stream: impl ByteStream) -> (Client, AbortOnDropHandle<()>) {
    let (caller, calls) = client::open(stream, Class::Data);
    (caller.into(), spawn(calls))
}

/// A client and a server of ours.
fn connection() -> (Client, Server, [AbortOnDropHandle<()>; 2]) {
    let (near, far) = tokio::io::duplex(1 << 16);
    let (server, (client, calls)) = (Server::new(), call_here(near));
    let serving = serve_here(far, &server);
    (client, server, [calls, serving])
}

async fn echoes<S: Stub<Req = ServiceRequest, Resp = ServiceResponse>>(client: &ServiceClient<S>) {
    let texts: Vec<String> = (0..100).map(|length| "x".repeat(length * 100)).collect();
    let answers =
        join_all(texts.iter().map(|text| client.echo(call_within(Duration::from_secs(60)), text.clone()))).await;
    assert_eq!(answers.into_iter().map(Result::unwrap).collect::<Vec<_>>(), texts);
}

#[tokio::test]
async fn either_side_can_be_tarpc() {
    let streams = || tokio::io::duplex(1000);
    let (near, far) = streams();
    let (client, _calls) = call_here(near);
    let _serving = serve_by_tarpc(far, &Server::new());
    echoes(&client).await;
    let (near, far) = streams();
    let client = ServiceClient::new(client_limits(Class::Data), client_transport(near, Class::Data)).spawn();
    let _serving = serve_here(far, &Server::new());
    echoes(&client).await;
    let (client, _server, _tasks) = connection();
    echoes(&client).await;
}

#[tokio::test]
async fn a_call_ends_at_its_deadline_on_both_sides_and_the_connection_stays() {
    let (client, server, _tasks) = connection();
    let late = client.wait(call_within(Duration::from_millis(20))).await;
    assert!(matches!(late, Err(RpcError::DeadlineExceeded)), "{late:?}");
    server.has_waiting(0).await;
    echoes(&client).await;
}

#[tokio::test]
async fn a_handler_is_dropped_when_nobody_waits_for_its_answer() {
    let (client, server, _tasks) = connection();
    let mut call = Box::pin(client.wait(call_within(Duration::from_secs(600))));
    assert!(call.as_mut().now_or_never().is_none());
    server.has_waiting(1).await;
    drop(call);
    server.has_waiting(0).await;
    echoes(&client).await;
}

#[tokio::test]
async fn calls_above_the_limit_are_rejected() {
    let (client, server, _tasks) = connection();
    let limit = calls_at_once(Class::Data);
    let calls = (0..limit + 3).map(|_| client.wait(call_within(Duration::from_secs(60))));
    let release = async {
        server.has_waiting(limit).await;
        server.permits.add_permits(limit);
    };
    let (answers, ()) = tokio::join!(join_all(calls), release);
    let rejected = answers.iter().filter(|answer| matches!(answer, Err(RpcError::Server(_)))).count();
    let answered = answers.iter().filter(|answer| answer.is_ok()).count();
    assert_eq!((answered, rejected), (limit, 3));
    let is_denied =
        |answer: &Result<(), _>| matches!(answer, Err(RpcError::Server(error)) if Denied::of(error).is_some());
    assert!(!answers.iter().any(is_denied), "overload is not a refusal of the user");
}

#[tokio::test]
async fn a_panic_in_a_handler_does_not_disturb_other_calls() {
    let (client, _server, _tasks) = connection();
    let panicked = client.panic(call_within(Duration::from_millis(20))).await;
    assert!(matches!(panicked, Err(RpcError::DeadlineExceeded)), "{panicked:?}");
    echoes(&client).await;
}

#[tokio::test]
async fn waiting_calls_fail_when_the_connection_breaks() {
    let (client, server, [_calls, serving]) = connection();
    let call = client.wait(call_within(Duration::from_secs(600)));
    let cut = async {
        server.has_waiting(1).await;
        drop(serving);
    };
    let (broken, ()) = tokio::join!(call, cut);
    assert!(matches!(broken, Err(RpcError::Shutdown)), "{broken:?}");
    let after = client.echo(call_within(Duration::from_secs(600)), String::new()).await;
    assert!(matches!(after, Err(RpcError::Shutdown)), "{after:?}");
}

#[tokio::test]
async fn the_task_of_a_connection_ends_with_the_last_caller() {
    let (near, _far) = tokio::io::duplex(1000);
    let (client, calls) = call_here(near);
    let other = client.clone();
    drop(client);
    assert!(!calls.is_finished());
    drop(other);
    calls.await.unwrap();
}

/// Without this backpressure, the requests of callers that have given up would fill the memory.
#[tokio::test]
async fn further_calls_wait_while_the_other_side_reads_nothing() {
    let (near, far) = tokio::io::duplex(1000);
    let (client, _calls) = call_here(near);
    let text = "x".repeat(1 << 20);
    for _ in 0..4 {
        let unread = client.echo(call_within(Duration::from_millis(20)), text.clone()).await;
        assert!(matches!(unread, Err(RpcError::DeadlineExceeded)), "{unread:?}");
    }
    // Two buffers are full, with one message each, and one of them is being sent. Requests that were never buffered do
    // not arrive later.
    let (mut reader, mut received) = (far, Vec::new());
    let read = tokio::io::AsyncReadExt::read_to_end(&mut reader, &mut received);
    drop(client);
    tokio::time::timeout(Duration::from_secs(60), read).await.unwrap().unwrap();
    assert!(received.len() < 3 << 20, "{}", received.len());
}

#[tokio::test]
async fn messages_that_fill_all_buffers_arrive() {
    let (client, _server, _tasks) = connection();
    let text = "x".repeat(1 << 20);
    let calls = (0..20).map(|_| client.echo(call_within(Duration::from_secs(60)), text.clone()));
    let answers = join_all(calls).await;
    assert!(answers.iter().all(|answer| answer.as_ref().is_ok_and(|echo| echo.len() == text.len())));
}

/// One call at a time, so that a later message cannot flush an earlier one.
async fn echoes_one_by_one(client: &Client) {
    for length in [0, 10, 999, 5000, 100_000] {
        let text = "x".repeat(length);
        assert_eq!(client.echo(call_within(Duration::from_secs(60)), text.clone()).await.unwrap(), text);
    }
}

#[tokio::test(start_paused = true)]
async fn requests_leave_a_stream_that_buffers_them() {
    let (near, far) = tokio::io::duplex(1000);
    let (client, _calls) = call_here(Buffered::new(near));
    let _serving = serve_here(far, &Server::new());
    echoes_one_by_one(&client).await;
    echoes(&client).await;
}

#[tokio::test(start_paused = true)]
async fn answers_leave_a_stream_that_buffers_them() {
    let (near, far) = tokio::io::duplex(1000);
    let (client, _calls) = call_here(near);
    let _serving = serve_here(Buffered::new(far), &Server::new());
    echoes_one_by_one(&client).await;
    echoes(&client).await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_waits_in_a_flush_is_not_silence() {
    let liveness = Liveness::new(WhenIdle::Sleep);
    let (near, mut far) = tokio::io::duplex(10);
    let mut near = Watched::new(Buffered::new(near), &liveness);
    near.write_all(&[7; 30]).await.unwrap();
    let slow_reader = async {
        tokio::time::sleep(SILENCE * 3).await;
        far.read_exact(&mut [0; 30]).await.unwrap();
    };
    tokio::select! {
        biased;
        () = liveness.replacement(std::future::pending::<()>, || async { Some(()) }) => panic!("it was replaced"),
        (flushed, ()) = join(near.flush(), slow_reader) => flushed.unwrap(),
    }
    assert!(!liveness.is_silent());
}

#[tokio::test]
async fn a_close_without_notice_is_an_ordinary_end() {
    let (near, far) = tokio::io::duplex(1000);
    let mut transport = Box::pin(client_transport::<u8, u8>(Buffered::new(near), Class::Data));
    drop(far);
    assert!(transport.next().await.is_none());
}

#[tokio::test]
async fn the_caller_learns_the_kind_and_the_message_of_a_refusal() {
    for kind in DeniedKind::ALL {
        let denied = Denied::new(kind, "permission denied: alice may not write `carts`");
        let (near, far) = tokio::io::duplex(1000);
        let (client, _calls) = call_here(near);
        let refusal = denied.clone();
        let _serving = spawn(async move {
            let refuse = |_, _: ServiceRequest| ready(Err::<ServiceResponse, _>(refusal.clone().into()));
            serve(far, Class::Data, &ReceiveBudget::new(1 << 20), refuse).await;
        });
        let answer = client.echo(call_within(Duration::from_secs(60)), String::new()).await;
        let Err(RpcError::Server(error)) = answer else { panic!("{answer:?}") };
        assert_eq!(Denied::of(&error), Some(denied));
    }
}

starling_core::options! {
    struct LaterOptions {
        optional 1 => is_urgent: bool,
        required 2 => is_secret: bool,
    }
}

#[tarpc::service]
trait Earlier {
    async fn echo(text: String, options: NoOptions) -> String;
}

#[tarpc::service]
trait Later {
    async fn echo(text: String, options: LaterOptions) -> String;
    async fn shout(text: String) -> String;
}

#[tokio::test]
async fn an_unknown_method_or_required_option_is_refused_in_words_and_the_connection_stays() {
    let (near, far) = tokio::io::duplex(1 << 16);
    let _serving = spawn(async move {
        let echo = |_, EarlierRequest::Echo { text, .. }| ready(Ok(EarlierResponse::Echo(text)));
        serve(far, Class::Data, &ReceiveBudget::new(1 << 30), echo).await;
    });
    let (caller, calls) = client::open(near, Class::Data);
    let (client, _calls) = (LaterClient::from(caller), spawn(calls));
    let context = || call_within(Duration::from_secs(60));

    let unknown_method = client.shout(context(), "a".into()).await.unwrap_err();
    assert!(not_understood(&unknown_method).unwrap().ends_with("upgrade the node"));
    let required = LaterOptions { is_secret: true, ..LaterOptions::default() };
    let unknown_option = client.echo(context(), "b".into(), required).await.unwrap_err();
    assert!(not_understood(&unknown_option).unwrap().contains("it requires option 2"));
    let optional = LaterOptions { is_urgent: true, ..LaterOptions::default() };
    assert_eq!(client.echo(context(), "c".into(), optional).await.unwrap(), "c");
}

#[tokio::test]
async fn an_answer_with_an_unknown_required_option_fails_only_its_own_call() {
    let (near, far) = tokio::io::duplex(1 << 16);
    let _serving = spawn(async move {
        let answer = |_, number: u64| ready(Ok(LaterOptions { is_secret: number == 1, is_urgent: true }));
        serve(far, Class::Data, &ReceiveBudget::new(1 << 30), answer).await;
    });
    let (caller, calls) = client::open::<u64, NoOptions>(near, Class::Data);
    let _calls = spawn(calls);
    let call = |number| caller.call(call_within(Duration::from_secs(60)), number);

    let (secret, plain) = join(call(1), call(0)).await;
    let error = secret.unwrap_err();
    assert!(undecodable_answer(&error).unwrap().contains("it requires option 2"), "{error:?}");
    assert!(!matches!(error, RpcError::Server(_)), "that would mean that nothing was done");
    assert_eq!(plain.unwrap(), NoOptions {});
}
