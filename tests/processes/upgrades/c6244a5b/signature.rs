//! Signs a call of DynamoDB's API with an access key, by AWS Signature Version 4.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
use starling_tests::{Http, Reply};
use time::OffsetDateTime;

/// `access_key` has the form `ID:SECRET`.
pub async fn signed_call(http: Http, access_key: &str, operation: &str, body: String) -> Reply {
    let (id, secret) = access_key.split_once(':').unwrap();
    let now = OffsetDateTime::now_utc();
    let day = now.date().to_string().replace('-', "");
    let date = format!("{day}T{:02}{:02}{:02}Z", now.hour(), now.minute(), now.second());
    let scope = format!("{day}/eu/dynamodb/aws4_request");
    let target = format!("DynamoDB_20120810.{operation}");
    let names = "host;x-amz-date;x-amz-target";

    let request = format!("POST\n/\n\nhost:n1\nx-amz-date:{date}\nx-amz-target:{target}\n\n{names}\n{}", hash(&body));
    let signed = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", hash(&request));
    let key = scope.split('/').fold(format!("AWS4{secret}").into_bytes(), |key, part| mac(&key, part));
    let signature = hex(&mac(&key, &signed));
    let authorization =
        format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
    let headers = [
        ("Host", "n1"),
        ("Content-Type", "application/x-amz-json-1.0"),
        ("X-Amz-Date", &date),
        ("X-Amz-Target", &target),
        ("Authorization", &authorization),
    ];
    http.send("POST", "/", &headers, body).await
}

fn hash(text: &str) -> String {
    hex(digest(&SHA256, text.as_bytes()).as_ref())
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    sign(&Key::new(HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
