//! Turns the table of [calls](super::call) into the functions that callers use and the trait that a node implements.

use std::fmt::Display;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use starling_core::access::Need;

use crate::control::{ControlResponse, DrainStatus};
use crate::data::WithOptions;

/// Who may make a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Requirement {
    /// A user with this permission, or a node.
    User(Need),
    /// A node. While the cluster accepts plain text, any caller that has not authenticated counts as a node.
    Peer,
    /// A node that has presented its certificate.
    CertifiedNode,
}

/// A call that a node has decoded, but not yet started.
pub struct Accepted {
    pub requirement: Requirement,
    /// What the audit log says of the call. None if the call changes nothing, or its handler writes the record.
    pub act: Option<String>,
    /// Runs the handler. Returns the response, and the outcome for the audit log.
    pub answer: BoxFuture<'static, (ControlResponse, Result<(), String>)>,
}

/// The audit record of a call whose reply is an `R`.
pub(super) struct Audit<R> {
    act: String,
    outcome: fn(&R) -> Result<(), String>,
}

/// The reply of a call that is audited.
pub(super) trait AuditedReply {
    fn outcome(&self) -> Result<(), String>;
}

impl From<Need> for Requirement {
    fn from(need: Need) -> Requirement {
        Requirement::User(need)
    }
}

impl Accepted {
    /// `Tail` follows the reply on the wire.
    pub(super) fn new<R: Serialize + 'static, Tail: Serialize + Default>(
        requirement: Requirement,
        audit: Option<Audit<R>>,
        handler: impl Future<Output = R> + Send + 'static,
    ) -> Accepted {
        let (act, outcome) = audit.map(|audit| (audit.act, audit.outcome)).unzip();
        let answer = async move {
            let reply = handler.await;
            (ControlResponse::new(&(&reply, Tail::default())), outcome.map_or(Ok(()), |outcome| outcome(&reply)))
        };
        Accepted { requirement, act, answer: answer.boxed() }
    }
}

impl<R: AuditedReply> Audit<R> {
    pub(super) fn of(act: impl Display) -> Option<Audit<R>> {
        Some(Audit { act: act.to_string(), outcome: R::outcome })
    }
}

impl<T, E: Display> AuditedReply for Result<T, E> {
    fn outcome(&self) -> Result<(), String> {
        self.as_ref().map(drop).map_err(E::to_string)
    }
}

impl AuditedReply for DrainStatus {
    fn outcome(&self) -> Result<(), String> {
        Ok(())
    }
}

impl<R: AuditedReply, O> AuditedReply for WithOptions<R, O> {
    fn outcome(&self) -> Result<(), String> {
        self.body.outcome()
    }
}

/// Declares the calls. [`call`](super::call) explains the syntax.
macro_rules! calls {
    (@reply $reply:ty) => { $reply };
    (@reply $reply:ty, $options:ty) => { $crate::data::WithOptions<$reply, $options> };
    // Every body ends with options: the declared ones, or else empty ones.
    (@tail) => { starling_core::options::NoOptions };
    (@tail $options:ty) => { () };
    ($(
        $(#[$doc:meta])*
        $number:literal => fn $name:ident($($argument:ident: $type:ty),*) $([$options:ident: $options_type:ty])?
            -> $reply:ty $([$reply_options:ty])? { needs: $needs:expr $(, audit: $act:expr $(, if $is_act:expr)?)? }
    )*) => {
        /// The number of each call, and its name.
        pub const NAMES: &[(u32, &str)] = &[$(($number, concat!("ControlService.", stringify!($name)))),*];

        $(
            $(#[$doc])*
            pub fn $name(
                $($argument: $type,)* $($options: $options_type)?
            ) -> $crate::control::Call<calls!(@reply $reply $(, $reply_options)?)> {
                let body = ($($argument,)* $($options,)? <calls!(@tail $($options_type)?)>::default());
                let request = $crate::control::ControlRequest::new($number, &body);
                $crate::control::Call::new::<calls!(@tail $($reply_options)?)>(request)
            }
        )*

        /// The handlers of a node, one for each call. A handler runs only if its caller has the permission.
        pub trait ControlService: Send + Sized + 'static {
            $(
                fn $name(
                    self, $($argument: $type,)* $($options: $options_type)?
                ) -> impl Future<Output = calls!(@reply $reply $(, $reply_options)?)> + Send;
            )*

            /// Decodes a request. Fails if this build does not know the call, or one of its required options.
            #[deny(unreachable_patterns, reason = "each call needs a number of its own")]
            fn accept(
                self,
                request: &$crate::control::ControlRequest,
            ) -> Result<$crate::control::Accepted, starling_core::codec::DecodeError> {
                match request.number {
                    $($number => {
                        let ($($argument,)* $($options,)? _,) =
                            request.body::<($($type,)* $($options_type,)? calls!(@tail $($options_type)?),)>()?;
                        let audit = None $(.or($crate::control::dispatch::Audit::of($act) $(.filter(|_| $is_act))?))?;
                        Ok($crate::control::Accepted::new::<_, calls!(@tail $($reply_options)?)>(
                            $needs.into(),
                            audit,
                            async move { self.$name($($argument,)* $($options)?).await },
                        ))
                    })*
                    _ => Err(request.unknown()),
                }
            }
        }
    };
}
pub(super) use calls;

#[cfg(test)]
mod tests {
    use starling_core::codec::DecodeError;

    use self::earlier::ControlService as _;
    use self::later::{ControlService as _, CountOptions, CountReplyOptions};
    use crate::control::{Accepted, Call};

    struct Earlier;
    struct Later;

    mod earlier {
        calls! {
            7 => fn count(text: String) -> usize { needs: starling_core::access::Need::Login }
        }

        impl ControlService for super::Earlier {
            async fn count(self, text: String) -> usize {
                text.len()
            }
        }
    }

    mod later {
        use crate::data::WithOptions;

        starling_core::options! {
            pub struct CountOptions {
                optional 1 => pub wants_words: bool,
                required 2 => pub skipped: usize,
            }
        }

        starling_core::options! {
            pub struct CountReplyOptions {
                optional 1 => pub words: usize,
            }
        }

        calls! {
            7 => fn count(text: String) [options: CountOptions] -> usize [CountReplyOptions] {
                needs: starling_core::access::Need::Login
            }
        }

        impl ControlService for super::Later {
            async fn count(self, text: String, options: CountOptions) -> WithOptions<usize, CountReplyOptions> {
                let words = text.split(' ').count();
                WithOptions { body: text.len() - options.skipped, options: CountReplyOptions { words } }
            }
        }
    }

    async fn reply<R>(call: &Call<R>, accepted: Result<Accepted, DecodeError>) -> R {
        call.reply(&accepted.unwrap().answer.await.0).unwrap()
    }

    #[tokio::test]
    async fn a_call_that_has_gained_options_works_in_both_directions() {
        assert_eq!(earlier::NAMES, later::NAMES);
        let call = earlier::count("a b".to_owned());
        assert_eq!(reply(&call, Later.accept(call.request())).await, 3);
        let call = later::count("a b".to_owned(), CountOptions { wants_words: true, skipped: 0 });
        for (accepted, words) in [(Earlier.accept(call.request()), 0), (Later.accept(call.request()), 2)] {
            let reply = reply(&call, accepted).await;
            assert_eq!((reply.body, reply.options), (3, CountReplyOptions { words }));
        }
    }

    #[tokio::test]
    async fn a_required_option_is_honoured_or_refused() {
        let call = later::count("a b".to_owned(), CountOptions { wants_words: false, skipped: 1 });
        assert_eq!(reply(&call, Later.accept(call.request())).await.body, 2);
        let refused = Earlier.accept(call.request()).err().unwrap().reason().to_string();
        assert!(refused.starts_with("it requires option 2"), "{refused}");
    }
}
