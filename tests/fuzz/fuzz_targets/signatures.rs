//! Fuzzes the verifier of signatures, which reads the headers of unauthenticated clients. The input replaces one part of
//! a well-formed request, so that it reaches every check. No input may pass.
#![no_main]

use libfuzzer_sys::fuzz_target;
use starling_core::secret::Secret;
use starling_core::wall::WallTime;
use starling_dynamodb::signature::{Signature, region_of};

fuzz_target!(|input: (u8, &str)| {
    let zeros = "0".repeat(64);
    let (credential, names) = ("KEY/19700101/local/dynamodb/aws4_request", "host;x-amz-date;x-amz-target");
    let mut parts = ["AWS4-HMAC-SHA256", credential, names, zeros.as_str(), "19700101T000000Z", "localhost"];
    parts[usize::from(input.0) % parts.len()] = input.1;
    let [algorithm, credential, names, mac, date, host] = parts;
    let authorization = format!("{algorithm} Credential={credential}, SignedHeaders={names}, Signature={mac}");
    assert!(region_of(&authorization).is_none_or(|region| !region.contains(':')));
    let headers =
        [("authorization", authorization.as_bytes()), ("x-amz-date", date.as_bytes()), ("host", host.as_bytes())];
    if let Ok(signature) = Signature::parse(&headers, WallTime(0)) {
        assert!(signature.verify(&Secret::new("secret"), b"{}").is_err());
    }
});
