//! An OpenID issuer on loopback, and its signing keys.

use std::sync::{Arc, Mutex};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use starling_proto::network::BoxedStream;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// An issuer, which stops when it is dropped.
pub struct Issuer {
    pub url: String,
    /// The issuer's CA certificate in PEM. Empty without TLS.
    pub authority: String,
    /// The published key set. `None` while the issuer is failing.
    keys: Arc<Mutex<Option<Value>>>,
    _server: JoinSet<()>,
}

/// A signing key, with its key id.
pub enum Key {
    Rsa(&'static str, RsaKeyPair),
    Ecdsa(&'static str, EcdsaKeyPair),
}

impl Issuer {
    pub async fn start(keys: &[&Key]) -> Issuer {
        Issuer::serve(keys, None, String::new()).await
    }

    /// Starts an issuer that uses TLS, with a certificate from its own CA.
    pub async fn start_with_tls(keys: &[&Key]) -> Issuer {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "authority of the issuer");
        let authority = CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap()).unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate =
            CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into());
        Issuer::serve(keys, Some(Arc::new(config.unwrap()).into()), authority.pem()).await
    }

    pub fn publish(&self, keys: &[&Key]) {
        *self.keys.lock().unwrap() = Some(json!({ "keys": keys.iter().map(|key| key.jwk()).collect::<Vec<_>>() }));
    }

    /// Makes the issuer fail. It keeps its port, so that the node cannot reach another program there.
    pub fn fail(&self) {
        *self.keys.lock().unwrap() = None;
    }

    async fn serve(first_keys: &[&Key], tls: Option<TlsAcceptor>, authority: String) -> Issuer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url =
            format!("{}://{}/realm", if tls.is_some() { "https" } else { "http" }, listener.local_addr().unwrap());
        let (keys, mut server) = (Arc::<Mutex<Option<Value>>>::default(), JoinSet::new());
        let (own_url, published) = (url.clone(), Arc::clone(&keys));
        server.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let stream: BoxedStream = match &tls {
                    Some(tls) => match tls.accept(stream).await {
                        Ok(stream) => Box::new(stream),
                        Err(_) => continue,
                    },
                    None => Box::new(stream),
                };
                let service = service_fn(|request: Request<Incoming>| {
                    std::future::ready(answer(request.uri().path(), &own_url, published.lock().unwrap().clone()))
                });
                drop(http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await);
            }
        });
        let issuer = Issuer { url, authority, keys, _server: server };
        issuer.publish(first_keys);
        issuer
    }
}

fn answer(path: &str, url: &str, keys: Option<Value>) -> hyper::http::Result<Response<Full<Bytes>>> {
    let (status, body) = match (path, keys) {
        (_, None) => (503, json!({ "keys": [] })),
        ("/realm/.well-known/openid-configuration", _) => {
            (200, json!({ "issuer": url, "jwks_uri": format!("{url}/keys") }))
        }
        ("/realm/keys", Some(keys)) => (200, keys),
        _ => (404, Value::Null),
    };
    Response::builder().status(status).body(Full::new(body.to_string().into()))
}

impl Key {
    pub fn rsa(id: &'static str) -> Key {
        Key::Rsa(id, RsaKeyPair::generate(KeySize::Rsa2048).unwrap())
    }

    pub fn ecdsa(id: &'static str) -> Key {
        Key::Ecdsa(id, EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap())
    }

    pub fn public_bytes(&self) -> Vec<u8> {
        match self {
            Key::Rsa(_, pair) => pair.public_key().as_ref().to_vec(),
            Key::Ecdsa(_, pair) => pair.public_key().as_ref().to_vec(),
        }
    }

    pub fn jwk(&self) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        match self {
            Key::Rsa(id, pair) => {
                let (n, e) = (pair.public_key().modulus(), pair.public_key().exponent());
                let (n, e) = (text(n.big_endian_without_leading_zero()), text(e.big_endian_without_leading_zero()));
                json!({ "kty": "RSA", "kid": id, "use": "sig", "alg": "RS256", "n": n, "e": e })
            }
            Key::Ecdsa(id, _) => {
                let point = self.public_bytes();
                json!({ "kty": "EC", "kid": id, "crv": "P-256", "x": text(&point[1..33]), "y": text(&point[33..]) })
            }
        }
    }

    pub fn sign(&self, claims: &Value) -> String {
        self.sign_as("JWT", claims)
    }

    /// Signs a token with this `typ` in its header.
    pub fn sign_as(&self, media_type: &str, claims: &Value) -> String {
        let (algorithm, id) = match self {
            Key::Rsa(id, _) => ("RS256", id),
            Key::Ecdsa(id, _) => ("ES256", id),
        };
        let message =
            format!("{}.{}", encoded(&json!({ "alg": algorithm, "kid": id, "typ": media_type })), encoded(claims));
        let signature = match self {
            Key::Rsa(_, pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message.as_bytes(), &mut signature).unwrap();
                signature
            }
            Key::Ecdsa(_, pair) => pair.sign(&SystemRandom::new(), message.as_bytes()).unwrap().as_ref().to_vec(),
        };
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// Encodes the header or the claims of a token.
pub fn encoded(part: &Value) -> String {
    URL_SAFE_NO_PAD.encode(part.to_string())
}
