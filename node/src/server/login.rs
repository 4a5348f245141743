//! What comes before the hello: TLS and the login.

use std::net::SocketAddr;

use starling_proto::hello::{self, Class, Hello, HelloError, HelloRefused};
use starling_proto::login;
use starling_proto::network::BoxedStream;
use starling_security::{Port, SecurityError, sniff};

use crate::config::TlsMode;
use crate::node::Node;
use crate::server::compat::plain_text;
use crate::support::security::{Caller, Security};

/// The stream that carries the hello, and who is at its other end. None if the connection was refused.
pub async fn log_in(
    security: &Security,
    stream: BoxedStream,
    from: Option<SocketAddr>,
) -> Result<Option<(BoxedStream, Caller)>, HelloError> {
    let Some(tls) = security.tls() else { return Ok(Some((stream, security.anonymous(from)))) };
    // A port scanner or a load balancer may close the connection without a byte.
    let Ok((mut stream, is_tls)) = sniff(stream).await else { return Ok(None) };
    if !is_tls && security.mode() == TlsMode::Prefer {
        return Ok(Some((stream, security.anonymous(from))));
    }
    if !is_tls {
        security.refuse_connection(from, "it uses plain text, and this node requires TLS");
        let hello = hello::accept(&mut stream).await?;
        if plain_text::knows_tls(&hello) {
            hello::answer(&mut stream, &Err(HelloRefused::NeedsTls)).await?;
        } else {
            plain_text::turn_away(stream, &hello).await?;
        }
        return Ok(None);
    }
    let (mut stream, handshake) = tls.accept(stream, Port::Native).await.map_err(|error| match error {
        SecurityError::Broken(error) => HelloError::Io(error),
        refusal => {
            security.refuse_connection(from, &refusal.to_string());
            HelloError::Tls(refusal.to_string())
        }
    })?;
    let login = login::accept(&mut stream).await?;
    let caller = security.authenticate(&login, handshake.certified.as_ref(), from.into()).await;
    login::answer(&mut stream, &caller.as_ref().map(drop).map_err(Clone::clone)).await?;
    Ok(caller.ok().map(|caller| (stream, caller)))
}

/// Checks the identity in a hello against the certificate. Only a node may introduce itself as a node, and only under
/// the name in its certificate. With a shared certificate a node may use any name, but the name still has to match its
/// id.
pub fn refusal_of_claim(node: &Node, caller: &Caller, hello: &Hello) -> Option<HelloRefused> {
    let claims_to_be_a_node = hello.from.is_some() || matches!(hello.class, Class::Peer | Class::Bulk);
    if claims_to_be_a_node && node.security.authorize_peer(caller, "connect").is_err() {
        return Some(HelloRefused::NotAMember);
    }
    let claimed = hello.from.as_ref().filter(|_| caller.is_node())?;
    let certified = caller.node_name().unwrap_or(&claimed.name);
    let reason = if claimed.name != *certified {
        format!("it says that it is {}, but its certificate names {certified}", claimed.name)
    } else if node.cluster.is_impostor(claimed) {
        // The member may have been renamed while this node was away.
        node.cluster.suspect(claimed.node);
        format!("it has the id of {}, but its name is {certified}", node.cluster.name_of(claimed.node))
    } else {
        return None;
    };
    node.security.refuse_call(caller, "connect", &reason);
    Some(HelloRefused::WrongName { certified: certified.clone() })
}
