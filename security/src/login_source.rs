//! Where a client gets the credentials for each new connection. Tokens expire and passwords change while a program
//! runs.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, Shared};
use futures::{FutureExt as _, TryFutureExt as _};
use starling_core::name::UserName;
use starling_proto::login::Login;
use tokio::time::{Instant, timeout};

use crate::{SecurityError, read_secret};

/// Timeout of the callback. The timeout for opening a connection leaves room for it. After the timeout, the last
/// credentials stay in use.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// A login that can be renewed, for [`ClientTls::with_source`](crate::ClientTls::with_source).
///
/// The source is asked before each new connection. If the source fails, its previous login stays in use.
#[derive(Clone)]
pub struct LoginSource {
    first: Login,
    origin: Origin,
}

#[derive(Clone)]
enum Origin {
    Fixed,
    /// A file with the password of the given user, or with a token if no user is given.
    File(PathBuf, Option<UserName>),
    Callback(Arc<Callback>),
}

/// The error says why there is no new login.
type Renewed = Result<Login, String>;

struct Callback {
    function: Box<dyn Fn() -> BoxFuture<'static, Renewed> + Send + Sync>,
    /// The running or finished call of the callback, until a connection takes its result.
    pending: Mutex<Option<Call>>,
}

#[derive(Clone)]
struct Call {
    began: Instant,
    result: Shared<BoxFuture<'static, Renewed>>,
}

impl LoginSource {
    /// A token in a file. A pipe is read only once.
    ///
    /// # Errors
    /// As [`read_secret`].
    pub fn token_file(path: impl Into<PathBuf>) -> Result<LoginSource, SecurityError> {
        LoginSource::file(path.into(), None)
    }

    /// A password in a file. A pipe is read only once.
    ///
    /// # Errors
    /// As [`read_secret`].
    pub fn password_file(user: UserName, path: impl Into<PathBuf>) -> Result<LoginSource, SecurityError> {
        LoginSource::file(path.into(), Some(user))
    }

    /// Calls `function` now, and again before each new connection. The later calls time out after 3 s, and connections
    /// that open at the same time share one call. The function should cache a token for as long as it is valid.
    ///
    /// # Errors
    /// The error of the first call.
    pub async fn callback<F, E>(function: impl Fn() -> F + Send + Sync + 'static) -> Result<LoginSource, E>
    where
        F: Future<Output = Result<Login, E>> + Send + 'static,
        E: fmt::Display + 'static,
    {
        let first = function().await?;
        let function =
            Box::new(move || function().map_err(|error| format!("the callback has failed: {error}")).boxed());
        Ok(LoginSource { first, origin: Origin::Callback(Arc::new(Callback { function, pending: Mutex::default() })) })
    }

    fn file(path: PathBuf, user: Option<UserName>) -> Result<LoginSource, SecurityError> {
        let first = read_login(&path, user.clone())?;
        Ok(LoginSource { first, origin: if path.is_file() { Origin::File(path, user) } else { Origin::Fixed } })
    }

    pub(crate) fn first(&self) -> &Login {
        &self.first
    }

    /// Whether the credentials can change, so that a new connection may be accepted after an earlier connection was
    /// refused.
    pub(crate) fn is_renewable(&self) -> bool {
        !matches!(self.origin, Origin::Fixed) || self.first == Login::Certificate
    }

    pub(crate) async fn renew(&self) -> Renewed {
        match self.origin.clone() {
            Origin::Fixed => Ok(self.first.clone()),
            Origin::File(path, user) => {
                let read = tokio::task::spawn_blocking(move || read_login(&path, user)).await;
                read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
            }
            Origin::Callback(callback) => callback.call().await,
        }
    }
}

/// A login that never changes.
impl From<Login> for LoginSource {
    fn from(first: Login) -> LoginSource {
        LoginSource { first, origin: Origin::Fixed }
    }
}

impl fmt::Debug for LoginSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginSource").finish_non_exhaustive()
    }
}

impl Callback {
    /// The call outlives a caller that gives up, and the next caller gets its result. Otherwise a callback that takes
    /// longer than one attempt of a request would never finish.
    async fn call(self: Arc<Self>) -> Renewed {
        let call = {
            let mut pending = self.pending();
            pending.take_if(|call| call.began.elapsed() > 2 * CALLBACK_TIMEOUT);
            pending.get_or_insert_with(|| Arc::clone(&self).begin()).clone()
        };
        let renewed = call.result.await;
        self.pending().take_if(|pending| pending.began == call.began);
        renewed
    }

    fn begin(self: Arc<Self>) -> Call {
        let task = tokio::spawn(async move { timeout(CALLBACK_TIMEOUT, (self.function)()).await });
        let result = task.map(|ended| match ended {
            Ok(Ok(renewed)) => renewed,
            Ok(Err(_elapsed)) => Err(format!("the callback has not returned within {CALLBACK_TIMEOUT:?}")),
            Err(_) => Err("the callback has panicked, or was cancelled".to_owned()),
        });
        Call { began: Instant::now(), result: result.boxed().shared() }
    }

    fn pending(&self) -> MutexGuard<'_, Option<Call>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read_login(path: &Path, user: Option<UserName>) -> Result<Login, SecurityError> {
    let secret = read_secret(path)?;
    Ok(match user {
        Some(user) => Login::Password { user, password: secret },
        None => Login::Token(secret),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use starling_core::secret::Secret;

    use super::*;

    fn token(number: u32) -> Login {
        Login::Token(Secret::new(number.to_string()))
    }

    /// A source whose calls take `delay`, and return the tokens 0, 1, 2 and so on.
    async fn counting(delay: Duration) -> LoginSource {
        let calls = AtomicU32::new(0);
        let function = move || {
            let number = calls.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(delay).map(move |()| Ok::<_, String>(token(number)))
        };
        LoginSource::callback(function).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_connections_share_a_call_and_a_later_one_makes_its_own() {
        let source = counting(Duration::from_secs(1)).await;
        assert_eq!(tokio::join!(source.renew(), source.renew()), (Ok(token(1)), Ok(token(1))));
        assert_eq!(source.renew().await, Ok(token(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_call_of_a_connection_that_gave_up_serves_the_next_one_while_it_is_recent() {
        let (source, patience) = (counting(Duration::from_secs(1)).await, Duration::from_millis(750));
        assert!(timeout(patience, source.renew()).await.is_err());
        assert_eq!(timeout(patience, source.renew()).await, Ok(Ok(token(1))));
        assert!(timeout(patience, source.renew()).await.is_err());
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(source.renew().await, Ok(token(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_callback_that_hangs_has_failed() {
        let source = counting(Duration::from_secs(3600)).await;
        assert_eq!(source.renew().await.unwrap_err(), "the callback has not returned within 3s");
    }
}
