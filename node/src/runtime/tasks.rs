//! The node's tasks: how they start, and how they end when the node stops.

use std::future::poll_fn;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::name::NodeName;
use starling_proto::CallContext;
use starling_proto::trace::Trace;
use tokio::runtime::Handle;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, Span};

/// A handle; clones share the tasks.
#[derive(Clone)]
pub struct Tasks {
    /// Cancelled when the node is about to stop. It fails its readiness probe from then on, and serves until `draining`.
    pub unready: CancellationToken,
    /// Cancelled when the node takes no new requests.
    pub draining: CancellationToken,
    /// Cancelled when the node's own work has to end.
    pub stopping: CancellationToken,
    tracker: TaskTracker,
    /// Puts the node's name into each of its log lines.
    span: Span,
}

impl Tasks {
    pub fn of_node(name: &NodeName) -> Tasks {
        Tasks {
            unready: CancellationToken::new(),
            draining: CancellationToken::new(),
            stopping: CancellationToken::new(),
            tracker: TaskTracker::new(),
            span: tracing::info_span!("node", %name),
        }
    }

    /// Runs a task that the node waits for when it stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that tokio's code for a task is compiled once, and not for each type of future.
        self.tracker.spawn(task.boxed().instrument(self.span.clone()));
    }

    /// Runs a task that is cancelled when the node stops.
    pub fn spawn_until_stopped(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(until_cancelled(task.boxed(), self.stopping.clone()));
    }

    /// Spawns work for a request, in the request's log span. The work continues if the caller stops waiting, and the
    /// node waits for it at shutdown.
    pub fn spawn_for_request<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        // Boxed, because tokio aligns its tasks in a way that makes large ones slow to allocate.
        self.tracker.spawn(task.boxed().in_current_span())
    }

    /// Runs `work` on the caller's task until `work` has sent its answer. Returns `None` if `work` ends without an
    /// answer. The rest of the work continues in its own task, even if the caller stops waiting.
    ///
    /// This way the requests of one connection run on one task, and their calls to a peer are sent together. `work`
    /// must send the answer itself, because `answer` is polled without a waker.
    pub async fn run_until_answered<T>(
        &self,
        work: BoxFuture<'static, ()>,
        mut answer: oneshot::Receiver<T>,
    ) -> Option<T> {
        let mut running = SpawnOnDrop { work: Some(work), tracker: &self.tracker };
        let poll = |cx: &mut Context<'_>| {
            // Take the future out while polling it, so that it is not spawned again if it panics.
            running.work = running.work.take().and_then(|mut work| work.poll_unpin(cx).is_pending().then_some(work));
            match answer.try_recv() {
                Err(TryRecvError::Empty) => Poll::Pending,
                answer => Poll::Ready(answer.ok()),
            }
        };
        poll_fn(poll).await
    }

    /// Returns when all tasks have ended. No new ones may be started from now on.
    pub async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// The log span of the node.
    pub fn span(&self) -> &Span {
        &self.span
    }

    /// The log span of a call that the node serves. The span exists only at debug level, because creating it is a
    /// noticeable part of a call's CPU cost.
    pub fn call_span(&self, what: &'static str, context: &CallContext) -> Span {
        tracing::debug_span!(parent: &self.span, "call", what, trace = %Trace::of_call(context))
    }
}

async fn until_cancelled(task: BoxFuture<'static, ()>, token: CancellationToken) {
    tokio::select! {
        () = token.cancelled() => {}
        () = task => {}
    }
}

struct SpawnOnDrop<'a> {
    work: Option<BoxFuture<'static, ()>>,
    tracker: &'a TaskTracker,
}

impl Drop for SpawnOnDrop<'_> {
    fn drop(&mut self) {
        // If there is no runtime, the process is exiting, and the work is dropped.
        if let Some(work) = self.work.take()
            && let Ok(runtime) = Handle::try_current()
        {
            self.tracker.spawn_on(work.in_current_span(), &runtime);
        }
    }
}
