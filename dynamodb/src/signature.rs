//! Verifies AWS Signature Version 4 for `POST /`.
//!
//! [`Signature::parse`] checks everything that needs only the headers, so a node can refuse a request before it reads
//! the body. [`Signature::verify`] then checks the signature itself. The body is always hashed: the header
//! `X-Amz-Content-Sha256` is not trusted, so a signature over `UNSIGNED-PAYLOAD` never matches.

use std::fmt::Display;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256};
use starling_core::secret::Secret;
use starling_core::wall::WallTime;

use crate::{Error, ErrorKind, Result};

/// The date of a request may differ from the node's clock by this much.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(15 * 60);

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const REQUIRED_HEADERS: [&str; 3] = ["host", "x-amz-date", "x-amz-target"];
const MAX_AUTHORIZATION_BYTES: usize = 2048;
const MAX_REGION_BYTES: usize = 64;

/// The name of a header in lower case, and one of its values. The authority of HTTP/2 is passed as `host`.
pub type Header<'a> = (&'a str, &'a [u8]);

/// A well-formed signature with a current date. It proves nothing until [`Signature::verify`] has succeeded.
pub struct Signature<'a> {
    headers: &'a [Header<'a>],
    access_key_id: &'a str,
    /// `DAY/REGION/dynamodb/aws4_request`
    scope: &'a str,
    date: &'a str,
    signed_headers: &'a str,
    mac: [u8; 32],
}

/// Whether this value of `Authorization` claims to be a signature.
pub fn is_signature(authorization: &str) -> bool {
    authorization.starts_with("AWS4-")
}

/// The region that a value of `Authorization` names, without any verification. None if it could not be part of an ARN.
pub fn region_of(authorization: &str) -> Option<&str> {
    let region = authorization.rsplit('/').nth(2).filter(|_| is_signature(authorization))?;
    let is_plain = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    (is_plain && (1..=MAX_REGION_BYTES).contains(&region.len())).then_some(region)
}

impl<'a> Signature<'a> {
    /// # Errors
    /// `IncompleteSignature` if a part is missing or malformed, and `InvalidSignature` for a wrong date or scope. No
    /// message quotes a header, which could contain a misplaced secret.
    pub fn parse(headers: &'a [Header<'a>], now: WallTime) -> Result<Signature<'a>> {
        let authorization = single(headers, "authorization")?;
        if authorization.len() > MAX_AUTHORIZATION_BYTES {
            return Err(incomplete(format!("Authorization header is longer than {MAX_AUTHORIZATION_BYTES} bytes")));
        }
        let Some((ALGORITHM, parameters)) = authorization.split_once(' ') else {
            return Err(incomplete(format!("Authorization header must have {ALGORITHM} and its parameters")));
        };
        let (access_key_id, scope) = parameter(parameters, "Credential")?.split_once('/').unwrap_or_default();
        let signed_headers = parameter(parameters, "SignedHeaders")?;
        let mac = from_hex(parameter(parameters, "Signature")?);
        let mac = mac.ok_or_else(|| incomplete("Signature must have 64 hexadecimal digits"))?;
        let date = single(headers, "x-amz-date")?;
        check_signed_headers(signed_headers)?;
        check_date(date, now)?;
        check_scope(scope, date)?;
        Ok(Signature { headers, access_key_id, scope, date, signed_headers, mac })
    }

    pub fn access_key_id(&self) -> &'a str {
        self.access_key_id
    }

    /// Compares in constant time.
    ///
    /// # Errors
    /// `InvalidSignature` if the secret, a signed header or the body differs from what the client has used.
    pub fn verify(&self, secret: &Secret, body: &[u8]) -> Result<()> {
        let derive = |key: Hmac<Sha256>, part: &str| keyed(&key.chain_update(part).finalize().into_bytes());
        let key = self.scope.split('/').fold(keyed(format!("AWS4{}", secret.expose()).as_bytes()), derive);
        let matches = |headers: &[Header<'_>], payload: &str| {
            let request = self.canonical_request(headers, payload);
            let signed = [ALGORITHM, self.date, self.scope, &sha256_hex(&request)].join("\n");
            key.clone().chain_update(signed).verify_slice(&self.mac).is_ok()
        };
        let payload = sha256_hex(body);
        if matches(self.headers, &payload) {
            return Ok(());
        }
        let cause = self.cause_of_mismatch(&payload, matches).unwrap_or(
            "Check the secret access key, and that no proxy changes the path, Host or another signed header.",
        );
        Err(invalid(format!("The request signature we calculated does not match the signature you provided. {cause}")))
    }

    /// Checks the signature against the usual mistakes of signers and proxies. Only a holder of the secret can have
    /// made a signature that matches under one of these mistakes.
    fn cause_of_mismatch(&self, payload: &str, matches: impl Fn(&[Header<'_>], &str) -> bool) -> Option<&'static str> {
        let matches_with = |name: &str, value: &str| {
            let others = self.headers.iter().copied().filter(|header| header.0 != name);
            matches(&Vec::from_iter(others.chain([(name, value.as_bytes())])), payload)
        };
        let host = single(self.headers, "host").ok()?;
        let without_port = host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map(|(name, _)| name);
        let forwarded = single(self.headers, "x-forwarded-host").ok();
        Some(if without_port.is_some_and(|name| matches_with("host", name)) {
            "The client has signed Host without its port, but the request has the port. Sign the port too, or serve the \
             API on port 443."
        } else if without_port.is_none() && matches_with("host", &format!("{host}:443")) {
            "The client has signed Host with the port 443, but the request lacks the port. Leave it out of the endpoint."
        } else if forwarded.is_some_and(|original| matches_with("host", original)) {
            "A proxy has replaced Host. Configure the proxy to pass Host on unchanged."
        } else if matches(self.headers, "UNSIGNED-PAYLOAD") || matches(self.headers, &sha256_hex(b"")) {
            "The client has not signed the body. Turn on payload signing."
        } else {
            return None;
        })
    }

    fn canonical_request(&self, headers: &[Header<'_>], payload: &str) -> Vec<u8> {
        let mut request = b"POST\n/\n\n".to_vec();
        for name in self.signed_headers.split(';') {
            let joined = values(headers, name).map(with_single_spaces).collect::<Vec<_>>().join(&b',');
            request.extend(name.bytes().chain(*b":").chain(joined).chain(*b"\n"));
        }
        request.extend(format!("\n{}\n{payload}", self.signed_headers).into_bytes());
        request
    }
}

fn values<'a>(headers: &[Header<'a>], name: &str) -> impl Iterator<Item = &'a [u8]> {
    headers.iter().filter(move |header| header.0 == name).map(|header| header.1)
}

fn single<'a>(headers: &[Header<'a>], name: &str) -> Result<&'a str> {
    let mut all = values(headers, name);
    match (all.next().map(std::str::from_utf8), all.next()) {
        (Some(Ok(value)), None) => Ok(value),
        _ => Err(incomplete(format!("A signed request requires exactly one '{name}' header"))),
    }
}

fn parameter<'a>(parameters: &'a str, name: &str) -> Result<&'a str> {
    let value = parameters.split([',', ' ']).find_map(|part| part.strip_prefix(name)?.strip_prefix('='));
    value.ok_or_else(|| incomplete(format!("Authorization header requires '{name}' parameter")))
}

fn check_signed_headers(names: &str) -> Result<()> {
    // Repeated names would let a small request make a large canonical request.
    if !names.split(';').is_sorted_by(|one, next| one < next) {
        return Err(incomplete("SignedHeaders must be sorted, and name each header once"));
    }
    let missing = REQUIRED_HEADERS.into_iter().find(|required| names.split(';').all(|name| name != *required));
    missing.map_or(Ok(()), |name| Err(incomplete(format!("SignedHeaders must include '{name}'"))))
}

fn check_date(date: &str, now: WallTime) -> Result<()> {
    let signed = parse_date(date).ok_or_else(|| incomplete("X-Amz-Date must have the form YYYYMMDDTHHMMSSZ"))?;
    let skew = signed.until(now).max(now.until(signed));
    if skew <= MAX_CLOCK_SKEW {
        return Ok(());
    }
    let (verdict, side) = if signed < now { ("expired", "behind") } else { ("not yet current", "ahead of") };
    Err(invalid(format!(
        "Signature {verdict}: its date is {} s {side} this node's clock, and the limit is {} s. Check both clocks.",
        skew.as_secs(),
        MAX_CLOCK_SKEW.as_secs()
    )))
}

fn parse_date(date: &str) -> Option<WallTime> {
    let field = |place: Range<usize>, allowed: RangeInclusive<u64>| {
        let digits = date.get(place).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
        digits.parse::<u64>().ok().filter(|number| allowed.contains(number))
    };
    if date.get(8..9)? != "T" || date.get(15..)? != "Z" {
        return None;
    }
    let (year, month) = (field(0..4, 1970..=9999)?, field(4..6, 1..=12)?);
    let (first, next) = (days_before(year, month), days_before(year, month + 1));
    let days = first - days_before(1970, 1) + field(6..8, 1..=next - first)? - 1;
    let minutes = (days * 24 + field(9..11, 0..=23)?) * 60 + field(11..13, 0..=59)?;
    Some(WallTime((minutes * 60 + field(13..15, 0..=60)?) * 1000))
}

/// The days from 1 March of the year 0 to the start of a month. Counting from March puts each leap day at the end of
/// a year. Month 13 is the next January.
fn days_before(year: u64, month: u64) -> u64 {
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5
}

fn check_scope(scope: &str, date: &str) -> Result<()> {
    match scope.split('/').collect::<Vec<_>>()[..] {
        [day, _, "dynamodb", "aws4_request"] if date.get(..8) == Some(day) => Ok(()),
        [_, _, "dynamodb", "aws4_request"] => Err(invalid("Date in Credential scope does not match X-Amz-Date")),
        [_, _, _, "aws4_request"] => Err(invalid("Credential should be scoped to correct service: 'dynamodb'")),
        _ => Err(incomplete("Credential must have the form KEY/DAY/REGION/dynamodb/aws4_request")),
    }
}

fn with_single_spaces(value: &[u8]) -> Vec<u8> {
    value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect::<Vec<_>>().join(&b' ')
}

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length")
}

fn sha256_hex(bytes: &[u8]) -> String {
    let digit = |nibble: u8| char::from(b"0123456789abcdef"[usize::from(nibble)]);
    Sha256::digest(bytes).iter().flat_map(|byte| [byte >> 4, byte & 15]).map(digit).collect()
}

fn from_hex(text: &str) -> Option<[u8; 32]> {
    let (mut bytes, mut digits) = ([0; 32], text.chars());
    for byte in &mut bytes {
        *byte = (digits.next()?.to_digit(16)? * 16 + digits.next()?.to_digit(16)?) as u8;
    }
    digits.next().is_none().then_some(bytes)
}

fn incomplete(message: impl Display) -> Error {
    Error::new(ErrorKind::IncompleteSignature, message)
}

fn invalid(message: impl Display) -> Error {
    Error::new(ErrorKind::InvalidSignature, message)
}
