//! Signature Version 4. The vectors come from botocore's `SigV4Auth`.

use proptest::prelude::*;
use starling_core::secret::Secret;
use starling_core::wall::WallTime;
use starling_dynamodb::ErrorKind::{self, IncompleteSignature, InvalidSignature};
use starling_dynamodb::signature::{Header, Signature, region_of};

struct Vector {
    /// The time of signing, since the Unix epoch.
    seconds: u64,
    head: &'static str,
}

const SECRET: &str = "made/up+secret";
const BODY: &[u8] = br#"{"TableName":"carts"}"#;
const PLAIN: Vector = Vector {
    seconds: 1_798_859_045,
    head: "\
host:localhost:7481
x-amz-target:DynamoDB_20120810.Scan
x-amz-date:20270102T030405Z
authorization:AWS4-HMAC-SHA256 Credential=KEY/20270102/us-east-1/dynamodb/aws4_request, \
SignedHeaders=host;x-amz-date;x-amz-target, \
Signature=a70153cd8e98df12f8150296d05b0f274516e99d485b629e40409d004a324eab",
};
const HOST_WITHOUT_PORT: Vector = Vector {
    seconds: 1_798_859_045,
    head: "\
host:localhost
x-amz-target:DynamoDB_20120810.Scan
x-amz-date:20270102T030405Z
authorization:AWS4-HMAC-SHA256 Credential=KEY/20270102/us-east-1/dynamodb/aws4_request, \
SignedHeaders=host;x-amz-date;x-amz-target, \
Signature=a93167da35e767f47c879cd5b8c027e21b70b0a5f7e54a0dc7004f21452d270e",
};
const LEAP_DAY_WITH_ODD_HEADERS: Vector = Vector {
    seconds: 1_835_481_599,
    head: "\
host:localhost:7481
x-amz-target:DynamoDB_20120810.Scan
x-note:  b   c
x-note:a
x-empty:
x-amz-date:20280229T235959Z
authorization:AWS4-HMAC-SHA256 Credential=KEY/20280229/local/dynamodb/aws4_request, \
SignedHeaders=host;x-amz-date;x-amz-target;x-empty;x-note, \
Signature=6d16cb0286ea14f7a4fe6fbd8b056f60eb2c7da4a376c8219ac5cd0b2af3153b",
};
const WITH_SESSION_TOKEN: Vector = Vector {
    seconds: 4_133_894_400,
    head: "\
host:localhost:7481
x-amz-target:DynamoDB_20120810.Scan
x-amz-date:21001231T000000Z
x-amz-security-token:session
authorization:AWS4-HMAC-SHA256 Credential=KEY/21001231/eu-west-1/dynamodb/aws4_request, \
SignedHeaders=host;x-amz-date;x-amz-security-token;x-amz-target, \
Signature=0d4f5372168a2eba1b1d764339f50e15a7098bc1ea2941fec47073e0e6f5c020",
};
const UNSIGNED_PAYLOAD: Vector = Vector {
    seconds: 1_803_859_200,
    head: "\
host:localhost:7481
x-amz-target:DynamoDB_20120810.Scan
x-amz-content-sha256:UNSIGNED-PAYLOAD
x-amz-date:20270301T000000Z
authorization:AWS4-HMAC-SHA256 Credential=KEY/20270301/us-east-1/dynamodb/aws4_request, \
SignedHeaders=host;x-amz-content-sha256;x-amz-date;x-amz-target, \
Signature=092e20526c815015234a176c00c9f521dc10f826dc4e0e409c7049f388d3ea20",
};

fn headers_of(head: &str) -> Vec<Header<'_>> {
    head.lines().filter_map(|line| line.split_once(':')).map(|(name, value)| (name, value.as_bytes())).collect()
}

fn check(head: &str, seconds: u64, secret: &str, body: &[u8]) -> Result<(), ErrorKind> {
    let headers = headers_of(head);
    let signature = Signature::parse(&headers, WallTime(seconds * 1000));
    signature.and_then(|signature| signature.verify(&Secret::new(secret), body)).map_err(|error| error.kind)
}

#[test]
fn a_signature_is_valid_for_exactly_15_minutes_around_its_date() {
    for Vector { seconds, head } in [PLAIN, LEAP_DAY_WITH_ODD_HEADERS, WITH_SESSION_TOKEN] {
        let verdicts =
            [seconds - 901, seconds - 900, seconds + 900, seconds + 901].map(|now| check(head, now, SECRET, BODY));
        assert_eq!(verdicts, [Err(InvalidSignature), Ok(()), Ok(()), Err(InvalidSignature)], "{head}");
    }
}

#[test]
fn an_unsigned_payload_is_refused() {
    assert_eq!(check(UNSIGNED_PAYLOAD.head, UNSIGNED_PAYLOAD.seconds, SECRET, BODY), Err(InvalidSignature));
}

#[test]
fn only_unsigned_parts_of_the_head_may_change() {
    for (from, to, expected) in [
        (", ", ",", Ok(())),
        ("x-amz-date:", "via:proxy\nx-amz-date:", Ok(())),
        ("7481", "7482", Err(InvalidSignature)),
        ("Scan", "DeleteTable", Err(InvalidSignature)),
        ("x-amz-date:", "x-amz-target:DynamoDB_20120810.DeleteTable\nx-amz-date:", Err(InvalidSignature)),
        ("05Z", "06Z", Err(InvalidSignature)),
        ("us-east-1", "us-east-2", Err(InvalidSignature)),
        ("/dynamodb/", "/s3/", Err(InvalidSignature)),
        ("/20270102/", "/20270101/", Err(InvalidSignature)),
        ("20270102", "20270229", Err(IncompleteSignature)),
        ("host;", "", Err(IncompleteSignature)),
        ("host;", "host;host;", Err(IncompleteSignature)),
        (";x-amz-date", "", Err(IncompleteSignature)),
        (";x-amz-target", "", Err(IncompleteSignature)),
        ("Signature=", "Signature=00", Err(IncompleteSignature)),
        ("HMAC", "ECDSA-P256", Err(IncompleteSignature)),
    ] {
        assert_eq!(check(&PLAIN.head.replace(from, to), PLAIN.seconds, SECRET, BODY), expected, "{from} -> {to}");
    }
}

#[test]
fn a_region_is_taken_only_if_it_fits_into_an_arn() {
    assert_eq!(region_of("AWS4-HMAC-SHA256 Credential=a/b/20270102/local/dynamodb/aws4_request"), Some("local"));
    assert_eq!(region_of("AWS4-HMAC-SHA256 Credential=a/20270102/a:b/dynamodb/aws4_request"), None);
    assert_eq!(region_of("Basic a/b/c/d"), None);
}

proptest! {
    #[test]
    fn a_changed_byte_of_the_body_is_refused(place in 0..BODY.len(), bits in 1..=u8::MAX) {
        let mut body = BODY.to_vec();
        body[place] ^= bits;
        prop_assert_eq!(check(PLAIN.head, PLAIN.seconds, SECRET, &body), Err(InvalidSignature));
    }

    #[test]
    fn no_change_of_the_head_makes_up_for_a_wrong_secret(place in 0..PLAIN.head.len(), text in ".{0,4}") {
        let mut head = PLAIN.head.to_owned();
        head.replace_range(place..=place, &text);
        prop_assert!(check(&head, PLAIN.seconds, "wrong", BODY).is_err());
    }
}

#[test]
fn a_refusal_names_the_mistake_that_explains_the_signature() {
    for (vector, from, to, secret, cause) in [
        (
            PLAIN,
            "host:localhost:7481",
            "x-forwarded-host:localhost:7481\nhost:node",
            SECRET,
            "A proxy has replaced Host",
        ),
        (HOST_WITHOUT_PORT, "host:localhost", "host:localhost:7481", SECRET, "without its port"),
        (HOST_WITHOUT_PORT, "host:localhost", "host:localhost:7481", "other", "Check the secret"),
        (UNSIGNED_PAYLOAD, "", "", SECRET, "not signed the body"),
    ] {
        let head = vector.head.replace(from, to);
        let headers = headers_of(&head);
        let signature = Signature::parse(&headers, WallTime(vector.seconds * 1000)).unwrap();
        let error = signature.verify(&Secret::new(secret), BODY).unwrap_err();
        assert!(error.message.contains(cause), "{error}");
    }
}
