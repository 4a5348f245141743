//! The calls on one connection to a gateway, within a [`SendWindow`].

use std::pin::pin;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_core::region::{Flight, Priority, SendWindow};
use starling_proto::call_within;
use starling_proto::control::{Call, ControlChannel, call};
use starling_proto::region::RegionError;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::LinkFailure;
use crate::runtime::lock;

/// Leaves the gateway time for two calls to its members.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Connection {
    /// Ends all calls once one call has shown that the connection is dead.
    pub broken: CancellationToken,
    channel: ControlChannel,
    window: Mutex<SendWindow>,
    flight_ended: Notify,
    /// The calls of each priority enter the window in order, so that small calls do not starve a large call.
    turns: [tokio::sync::Mutex<()>; 2],
}

/// Takes a call out of the window, even if the call is cancelled.
struct InFlight<'a> {
    connection: &'a Connection,
    flight: Flight,
    began: Instant,
    has_arrived: bool,
}

impl Connection {
    pub fn new(channel: ControlChannel) -> Connection {
        Connection {
            broken: CancellationToken::new(),
            channel,
            window: Mutex::default(),
            flight_ended: Notify::new(),
            turns: Default::default(),
        }
    }

    pub fn window_size(&self) -> usize {
        lock(&self.window).size()
    }

    /// Makes a small call at once. The calls that are ahead of it extend the timeout.
    pub async fn ask<T>(&self, call: Call<Result<T, RegionError>>, timeout: Duration) -> Result<T, LinkFailure> {
        Ok(self.call(call, timeout).await??)
    }

    /// Makes a call when the window has room. That wait ends, because each call in the window has a timeout.
    pub async fn ask_in_turn<T>(
        &self,
        priority: Priority,
        call: Call<Result<T, RegionError>>,
    ) -> Result<T, LinkFailure> {
        let in_flight = self.enter_window(priority, call.request().size()).await;
        let mut answer = pin!(self.ask(call, CALL_TIMEOUT));
        tokio::select! {
            // The call has to be sent before its ping.
            biased;
            answer = &mut answer => {
                in_flight.end(answer.is_ok());
                return answer;
            }
            // Every release answers this call from memory.
            ping = self.call(call::whoami(), CALL_TIMEOUT), if in_flight.flight.needs_ping => in_flight.end(ping.is_ok()),
        }
        answer.await
    }

    async fn enter_window(&self, priority: Priority, bytes: usize) -> InFlight<'_> {
        let _turn = self.turns[priority as usize].lock().await;
        loop {
            let ended = self.flight_ended.notified();
            if lock(&self.window).has_room(priority, bytes) {
                let flight = lock(&self.window).begin(priority, bytes);
                return InFlight { connection: self, flight, began: Instant::now(), has_arrived: false };
            }
            ended.await;
        }
    }

    async fn call<R>(&self, call: Call<R>, timeout: Duration) -> Result<R, LinkFailure> {
        let timeout = timeout + lock(&self.window).extra_time();
        // tarpc starts its own timer only when it has room to write the request.
        let answer = tokio::time::timeout(timeout, self.channel.ask(call_within(timeout), &call));
        let reason = match self.broken.run_until_cancelled(answer).await {
            Some(Ok(Ok(reply))) => return Ok(reply),
            Some(Ok(Err(error))) => format!("a call has failed: {error}"),
            Some(Err(_elapsed)) => format!("no answer within {timeout:.0?}"),
            None => "the connection is broken".to_owned(),
        };
        self.broken.cancel();
        Err(LinkFailure::Connection(reason))
    }
}

impl InFlight<'_> {
    fn end(mut self, has_arrived: bool) {
        self.has_arrived = has_arrived;
        drop(self);
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        lock(&self.connection.window).end(self.flight, self.has_arrived.then(|| self.began.elapsed()));
        self.connection.flight_ended.notify_waiters();
    }
}
