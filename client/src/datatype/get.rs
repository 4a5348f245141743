//! Reads of counters, sets and maps.

use std::future::IntoFuture;
use std::marker::PhantomData;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::quorum::Level;

use super::Mergeable;
use crate::{Error, Fetched, Get};

/// A read of a typed key. Set its options, and send it with `.await`.
#[must_use = "a request is sent when it is awaited"]
pub struct TypedGet<T>(Get, PhantomData<T>);

/// The result of a [`TypedGet`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TypedRead<T> {
    /// Zero or empty if the key has no value.
    pub value: T,
    /// Says whether the key was found and when it expires, and has the context for a removal.
    pub fetched: Fetched,
}

impl<T> TypedGet<T> {
    pub(super) fn new(get: Get) -> TypedGet<T> {
        TypedGet(get, PhantomData)
    }

    /// See [`Get::r`].
    pub fn r(self, r: Level) -> TypedGet<T> {
        TypedGet::new(self.0.r(r))
    }

    /// See [`Get::pr`].
    pub fn pr(self, pr: Level) -> TypedGet<T> {
        TypedGet::new(self.0.pr(pr))
    }

    /// See [`Get::sloppy`].
    pub fn sloppy(self) -> TypedGet<T> {
        TypedGet::new(self.0.sloppy())
    }

    /// See [`Get::wait_for_repair`].
    pub fn wait_for_repair(self, wait: bool) -> TypedGet<T> {
        TypedGet::new(self.0.wait_for_repair(wait))
    }

    /// See [`Get::timeout`].
    pub fn timeout(self, timeout: Duration) -> TypedGet<T> {
        TypedGet::new(self.0.timeout(timeout))
    }
}

impl<T: Mergeable> IntoFuture for TypedGet<T> {
    type Output = Result<TypedRead<T>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move {
            let fetched = self.0.send().await?;
            let value = fetched.values().next().map(|json| T::from_json(json)).transpose()?.unwrap_or_default();
            Ok(TypedRead { value, fetched })
        }
        .boxed()
    }
}
