//! Authenticates each request, and checks the permission that its route requires, before the handler runs.
//!
//! [`Routes`] takes a handler only together with a [`Right`], so no route can be added without one. The check looks at
//! the URL and the headers only. The check runs before the body is read, and before anything that could tell whether a
//! key exists.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, MethodRouter};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode, Uri};
use starling_admin::declaration::Right;
use starling_core::access::Need;
use starling_proto::login::Denied;

use crate::config::TlsMode;
use crate::http::error::HttpError;
use crate::http::failover::check_failover;
use crate::http::feed::EventStream;
use crate::http::target::bucket_of;
use crate::http::transport::Peer;
use crate::http::{Answer, Api};
use crate::support::security::Caller;

/// A caller who has the permission that the route requires. Handlers get it as a request extension.
#[derive(Clone)]
pub struct Authorized {
    pub caller: Caller,
    peer: Arc<Peer>,
    /// The name of the request in the audit log. The path is not logged, because it could contain a key.
    call: &'static str,
}

/// The handlers of one path.
#[derive(Clone, Default)]
pub struct Resource {
    handlers: MethodRouter<Arc<Api>>,
    rights: Vec<(Method, Right)>,
}

#[derive(Default)]
pub struct Routes(Vec<(String, Resource)>);

impl Resource {
    /// Adds the handler of a method. A GET handler also serves HEAD.
    pub fn on<H: Handler<T, Arc<Api>>, T: 'static>(mut self, method: Method, right: Right, handler: H) -> Resource {
        let filter = MethodFilter::try_from(method.clone()).expect("it is a standard method");
        self.handlers = self.handlers.on(filter, Guarded::new(right, handler));
        self.rights.push((method, right));
        self
    }
}

impl Routes {
    pub fn route(mut self, path: &str, resource: Resource) -> Routes {
        self.0.push((path.to_owned(), resource));
        self
    }

    /// Builds the router. The fallback handlers require authentication too, so only users learn that a path or a method
    /// does not exist.
    pub fn into_router<P, M, T: 'static, U: 'static>(self, api: Arc<Api>, wrong_path: P, wrong_method: M) -> Router
    where
        P: Handler<T, Arc<Api>>,
        M: Handler<U, Arc<Api>>,
    {
        let add = |router: Router<_>, (path, resource): (String, Resource)| router.route(&path, resource.handlers);
        (self.0.into_iter().fold(Router::new(), add))
            .fallback(Guarded::new(Right::Login, wrong_path))
            .method_not_allowed_fallback(Guarded::new(Right::Login, wrong_method))
            .with_state(api)
    }

    #[cfg(test)]
    pub fn operations(&self) -> impl Iterator<Item = (&str, &Method, Right)> {
        self.0.iter().flat_map(|(path, resource)| {
            resource.rights.iter().map(move |(method, right)| (path.as_str(), method, *right))
        })
    }
}

impl Authorized {
    /// The answer to this caller if a further permission is missing.
    pub fn refusal(&self, denied: Denied) -> HttpError {
        HttpError::denied(denied, &self.peer.channel)
    }
}

impl Api {
    /// Checks a permission against the caller's current roles. A refusal is counted and audited.
    pub fn authorize(&self, authorized: &Authorized, need: &Need) -> Result<(), HttpError> {
        let allowed = self.node.security.authorize(&authorized.caller, need, authorized.call);
        allowed.map_err(|denied| authorized.refusal(denied))
    }
}

/// The other side of the request's connection.
pub fn peer_of(head: &Parts) -> &Arc<Peer> {
    head.extensions.get().expect("the connection adds its peer to each request")
}

/// A handler behind its permission. The handler's type is erased, so that the check is compiled once and not for each route.
#[derive(Clone)]
struct Guarded {
    right: Right,
    handler: Arc<dyn Fn(Request, Arc<Api>) -> BoxFuture<'static, Response> + Send + Sync>,
}

impl Guarded {
    fn new<H: Handler<T, Arc<Api>>, T: 'static>(right: Right, handler: H) -> Guarded {
        Guarded { right, handler: Arc::new(move |request, api| handler.clone().call(request, api).boxed()) }
    }
}

impl Handler<(), Arc<Api>> for Guarded {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, api: Arc<Api>) -> Self::Future {
        let stream = EventStream::requested_by(&request);
        let refuse = move |error: HttpError| match stream {
            Some(stream) => stream.refuse(error),
            None => error.into_response(),
        };
        check_and_handle(self, request, api).map(move |answer| answer.unwrap_or_else(refuse)).boxed()
    }
}

async fn check_and_handle(Guarded { right, handler }: Guarded, request: Request, api: Arc<Api>) -> Answer {
    let (mut head, body) = request.into_parts();
    if right != Right::Public {
        let peer = Arc::clone(peer_of(&head));
        let caller =
            api.log_in(&peer, &head.headers).await.map_err(|denied| HttpError::denied(denied, &peer.channel))?;
        let authorized = Authorized { caller, peer, call: call_of(&head.method) };
        api.authorize(&authorized, &need_of(&api, &authorized.caller, right, &head.uri)?)?;
        head.extensions.insert(authorized);
        check_failover(&api, &head)?;
    }
    Ok(handler(Request::from_parts(head, body), api).await)
}

fn need_of(api: &Api, caller: &Caller, right: Right, uri: &Uri) -> Result<Need, HttpError> {
    let is_open = api.node.security.mode() == TlsMode::Off;
    Ok(match right {
        Right::Public | Right::Login => Need::Login,
        Right::Read => Need::Read(bucket_of(uri)?),
        Right::Write => Need::Write(bucket_of(uri)?),
        Right::List => Need::List(bucket_of(uri)?),
        Right::See if api.node.security.rights(caller).sees(&bucket_of(uri)?) => Need::Login,
        Right::See | Right::Settings => Need::Settings(bucket_of(uri)?),
        Right::Metrics => Need::Metrics,
        Right::Operate => Need::Operate,
        Right::Admin if is_open => {
            let message =
                "this node runs without TLS, so it has no users, roles or tokens: set certs_dir to turn it on";
            return Err(HttpError::refused(StatusCode::FORBIDDEN, message));
        }
        Right::Admin => Need::Admin,
    })
}

fn call_of(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "HTTP GET",
        "HEAD" => "HTTP HEAD",
        "PUT" => "HTTP PUT",
        "POST" => "HTTP POST",
        "DELETE" => "HTTP DELETE",
        _ => "HTTP",
    }
}
