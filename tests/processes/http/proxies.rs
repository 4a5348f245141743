//! What a node does about requests that a proxy has changed. `tests/interop` tests the clients behind a real proxy.

use starling_tests::{Cluster, Reply};

const OBJECT: &str = "/v1/object?bucket=carts&key=a%20b";
const CHECK: &str = "X-Starling-Check";

fn crc(text: &str) -> String {
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}

/// Verifies the check header of a reply, and returns the names that it covers.
#[track_caller]
fn verify(reply: &Reply, id: &str) -> Vec<String> {
    let words: Vec<&str> = reply.header(CHECK).split(' ').collect();
    let covered = |name: &str| match name {
        "content-type" => reply.header(name).split(';').next().unwrap(),
        _ => reply.header(name),
    };
    let lines: String = words[2..].iter().map(|name| format!("{}\n", covered(name))).collect();
    assert_eq!(words[..2], [id, &crc(&lines)]);
    assert_eq!(reply.header("X-Starling-Body-Crc32"), crc(&reply.text()));
    words[2..].iter().map(|name| (*name).to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_was_changed_on_the_way_is_refused_and_each_answer_can_be_verified() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(1);
    let check = format!("id-1 {} ?key content-type if-none-match x-riak-meta-a_b", crc("a b\ntext/plain\n*\nnorth\n"));
    let sent = [
        (CHECK, &*check),
        ("Content-Type", "Text/Plain; charset=utf-8"),
        ("If-None-Match", "*"),
        ("X-Riak-Meta-A_b", "north"),
    ];
    let dropped = http.send("PUT", OBJECT, &sent[..3], "figs").await.expect_saying(400, "x-riak-meta-a_b was sent");
    verify(&dropped, "id-1");
    http.send("PUT", "/v1/object?bucket=carts&key=a%2Bb", &sent, "figs").await.expect_saying(400, "changed on the way");
    for malformed in ["", "id", "id xyz", "i.d 0", &format!("id 0{}", " host".repeat(129))] {
        http.send("PUT", OBJECT, &[(CHECK, malformed)], "figs").await.expect_saying(400, "a CRC-32");
    }
    assert_eq!(http.get(OBJECT).await.expect(404).header(CHECK), "none");

    verify(&http.send("PUT", OBJECT, &sent, "figs").await.expect(204), "id-1");
    let read = http.send("GET", OBJECT, &[(CHECK, "id-2 00000000")], "").await.expect(200);
    assert!(read.header(CHECK).contains(" x-riak-vclock") && read.header(CHECK).contains(" x-riak-meta-a_b"));
    let weak = format!("W/{}", read.header("ETag"));
    http.send("PUT", OBJECT, &[("If-Match", &weak)], "tea").await.expect_saying(412, "send the tag without it");

    http.put(OBJECT, "milk").await.expect(204);
    let siblings = http.send("GET", OBJECT, &[(CHECK, "id-3 00000000"), ("Accept", "multipart/mixed")], "").await;
    assert!(verify(&siblings.expect(300), "id-3").contains(&"x-riak-vclock".to_owned()));
    let cached = http.send("GET", OBJECT, &[("If-None-Match", "*")], "").await.expect(304);
    assert_eq!(cached.header("Vary"), "accept");
}
