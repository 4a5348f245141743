//! What comes before the hello: TLS and the login.

use std::net::SocketAddr;

use starling_proto::hello::{Class, Hello, HelloError, HelloRefused};
use starling_proto::login;
use starling_proto::network::BoxedStream;
use starling_security::{Port, SecurityError, sniff};

use crate::config::TlsMode;
use crate::node::Node;
use crate::security::{Caller, Security};
use crate::server::plain_text;

/// The stream that carries the hello, and who is at its other end. None if the connection was refused.
pub async fn log_in(
    security: &Security,
    stream: BoxedStream,
    from: Option<SocketAddr>,
) -> Result<Option<(BoxedStream, Caller)>, HelloError> {
    let Some(tls) = security.tls() else { return Ok(Some((stream, security.anonymous(from)))) };
    // A port scanner or a load balancer may close the connection without a byte.
    let Ok((stream, is_tls)) = sniff(stream).await else { return Ok(None) };
    if !is_tls && security.mode() == TlsMode::Prefer {
        return Ok(Some((stream, security.anonymous(from))));
    }
    if !is_tls {
        security.refuse_connection(from, "it uses plain text, and this node requires TLS");
        return plain_text::turn_away(stream).await.map(|()| None);
    }
    let (mut stream, handshake) = tls.accept(stream, Port::Native).await.map_err(|error| match error {
        SecurityError::Broken(error) => HelloError::Io(error),
        refusal => {
            security.refuse_connection(from, &refusal.to_string());
            HelloError::Tls(refusal.to_string())
        }
    })?;
    let login = login::accept(&mut stream).await?;
    let caller = security.authenticate(&login, handshake.certified.as_ref(), from).await;
    login::answer(&mut stream, &caller.as_ref().map(drop).map_err(Clone::clone)).await?;
    Ok(caller.ok().map(|caller| (stream, caller)))
}

/// Only a node may introduce itself as one, and only as the one that its certificate names.
pub fn refusal_of_claim(node: &Node, caller: &Caller, hello: &Hello) -> Option<HelloRefused> {
    let claims_to_be_a_node = hello.from.is_some() || matches!(hello.class, Class::Peer | Class::Bulk);
    if claims_to_be_a_node && node.security.authorize_peer(caller, "connect").is_err() {
        return Some(HelloRefused::NotAMember);
    }
    let (claimed, certified) = (hello.from.as_ref()?, caller.node_name()?);
    if claimed.name == *certified && !node.cluster.is_impostor(claimed) {
        return None;
    }
    let claimed =
        if claimed.name == *certified { node.cluster.name_of(claimed.node) } else { claimed.name.to_string() };
    let reason = format!("it says that it is {claimed}, but its certificate names {certified}");
    node.security.refuse_call(caller, "connect", &reason);
    Some(HelloRefused::WrongName { certified: certified.clone() })
}
