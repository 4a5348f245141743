//! Every wrong request gets the right status, and a text that says what to do.

use starling_tests::{Cluster, PATIENT_NODES};

use super::{ALICE, VCLOCK};

#[track_caller]
fn assert_answer(answer: &str, status: u16, part: &str) {
    let (head, text) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no response: {answer:?}"));
    assert!(head.starts_with(&format!("HTTP/1.1 {status} ")) && text.contains(part), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_urls_and_methods_are_refused() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let queries = [
        ("r=many", "one, quorum, all, default, or a number"),
        ("r=0", "at least one replica"),
        ("r=2", "r=2 cannot be met"),
        ("pr=999", "or a number"),
        ("node_confirms=5", "cannot be met"),
        ("r=1&r=1", "twice"),
        ("timeout=soon", "milliseconds"),
        ("timeout=0", "milliseconds"),
        ("timeout=99999999999999999999", "milliseconds"),
        ("ttl=-5", "30m"),
        ("returnbody=yes", "true or false"),
        ("tll=5", "there is no parameter tll"),
        ("vtag=%ff", "vtag"),
    ];
    for (query, advice) in queries {
        for method in ["GET", "PUT", "DELETE"] {
            http.send(method, &format!("{ALICE}?{query}"), &[], "").await.expect_saying(400, advice);
        }
    }
    let (long_key, long_bucket) =
        (format!("/buckets/b/keys/{}", "k".repeat(2049)), format!("/buckets/{}/keys/k", "b".repeat(129)));
    let requests = [
        ("PUT", "/buckets/b/keys/k?w=0", 400, "at least one replica"),
        ("PUT", "/buckets/b/keys/k?dw=2", 400, "dw=2 cannot be met"),
        ("GET", "/buckets/b/keys/100%", 400, "%25"),
        ("GET", "/buckets/b/keys/%zz", 400, "%25"),
        ("GET", "/buckets/b/keys/a/b", 400, "%2F"),
        ("GET", "/buckets/%00/keys/k", 400, "without control characters"),
        ("GET", "/buckets/%ff/keys/k", 400, "UTF-8"),
        ("PUT", &long_key, 400, "1 to 2048 bytes"),
        ("PUT", &long_bucket, 400, "limit of 128"),
        ("GET", "/buckets/b/keys", 400, "?keys=true"),
        ("GET", "/buckets?buckets=all", 400, "true or stream"),
        ("GET", "/v1/object?bucket=b", 400, "key is missing"),
        ("GET", "/v1/keys?bucket=b&limit=0", 400, "1 to 1000"),
        ("GET", "/nothing", 404, "/v1/openapi.json"),
        ("GET", "/page/../page.rs", 404, "no such"),
        ("PUT", "/buckets/b/keys/", 405, "Allow"),
        ("DELETE", "/metrics", 405, "Allow"),
    ];
    for (method, path, status, advice) in requests {
        http.send(method, path, &[], "").await.expect_saying(status, advice);
    }
    assert_eq!(http.send("PATCH", ALICE, &[], "").await.expect(405).header("Allow"), "GET,HEAD,PUT,POST,DELETE");
    assert_eq!(http.get("/buckets?buckets=true").await.text(), "{\"buckets\":[]}\n", "nothing was written");
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_headers_are_refused() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let (of_bob, long) = (http.put("/buckets/carts/keys/bob", "v").await, "v".repeat(9_000));
    let headers = [
        ((VCLOCK, "not base64!"), 400, "copy it from the X-Riak-Vclock"),
        ((VCLOCK, "a85hYGBgzGDKBVIcypz"), 400, "not base64"),
        ((VCLOCK, "AAAAAAAA"), 400, "damaged"),
        ((VCLOCK, of_bob.header(VCLOCK)), 400, "another key"),
        (("Content-Type", "json"), 400, "application/json"),
        (("Content-Range", "bytes 0-0/9"), 400, "send all of it"),
        (("X-Riak-Index-Age", "7"), 400, "_bin or _int"),
        (("X-Riak-Index-Age_int", "old"), 400, "integers"),
        (("X-Riak-Meta-Story", &long), 431, "put long texts into the value"),
        (("If-Unmodified-Since", "yesterday"), 400, "Last-Modified"),
        (("Idempotency-Key", ""), 400, "UUID"),
    ];
    for (header, status, advice) in headers {
        http.send("PUT", ALICE, &[header], "v").await.expect_saying(status, advice);
    }
    let latin = http.raw_and_close(b"PUT /buckets/b/keys/k HTTP/1.1\r\nX-Riak-Meta-A: Zo\xeb\r\n\r\n").await;
    assert_answer(&latin, 400, "UTF-8");
    http.send("GET", ALICE, &[("traceparent", "nonsense"), ("If-Modified-Since", "yesterday")], "").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_is_refused_before_it_is_read_if_it_is_too_long() {
    let cluster = Cluster::start_with_flags(1, &["--max-value-size", "1KiB"]).await;
    let (http, put) = (cluster.http(1), format!("PUT {ALICE} HTTP/1.1\r\n"));
    for announced in ["Content-Length: 1025", "Content-Length: 999999999999999\r\nExpect: 100-continue"] {
        assert_answer(
            &http.raw(format!("{put}{announced}\r\n\r\n").as_bytes()).await,
            413,
            "1024 bytes (max_value_size)",
        );
    }
    let endless =
        format!("{put}Transfer-Encoding: chunked\r\n\r\n{}", "100\r\n".to_owned() + &"v".repeat(256) + "\r\n");
    let endless = endless.clone() + &endless.split_once("\r\n\r\n").unwrap().1.repeat(4);
    assert_answer(&http.raw(endless.as_bytes()).await, 413, "max_value_size");
    let unread = format!("{put}Content-Length: 1000000\r\n\r\n{}", "v".repeat(1_000_000));
    assert_answer(&http.raw(unread.as_bytes()).await, 413, "max_value_size");
    http.put(ALICE, vec![0; 1024]).await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_requests_and_garbage_get_an_answer_and_write_nothing() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (http, put) = (cluster.http(1), format!("PUT {ALICE} HTTP/1.1\r\n"));
    let requests = [
        (format!("{put}Content-Length: 9\r\n\r\nfigs"), 400, "incomplete"),
        (format!("{put}Transfer-Encoding: chunked\r\n\r\n4\r\nfigs\r\n"), 400, "incomplete"),
        (format!("{put}Transfer-Encoding: chunked\r\n\r\nxyz\r\n"), 400, "malformed"),
        (format!("{put}Content-Len"), 400, "empty line"),
        (format!("{put}Content-Length: four\r\n\r\nfigs"), 400, "not a valid HTTP request"),
        (format!("{put}Content-Length: 1\r\nContent-Length: 2\r\n\r\nab"), 400, "not a valid HTTP request"),
        (format!("{put}X: {}\r\n\r\n", "v".repeat(200_000)), 431, "65536 bytes"),
        (format!("{put}{}\r\n", "X: v\r\n".repeat(200)), 431, "100 headers"),
        ("GET /a b HTTP/1.1\r\n\r\n".to_owned(), 400, "percent-encode"),
        ("STARLING\x01\0\x10".to_owned(), 400, "native protocol"),
    ];
    for (request, status, advice) in requests {
        assert_answer(&http.raw_and_close(request.as_bytes()).await, status, advice);
    }
    assert_eq!(http.raw(b"\x16\x03\x01\x02\0\x01").await, "", "a client of TLS could not read an answer");
    http.get(ALICE).await.expect(404);

    let pipelined = format!("{put}Content-Length: 4\r\n\r\nfigsGET {ALICE} HTTP/1.1\r\n\r\n\0garbage\r\n\r\n");
    let answers = http.raw(pipelined.as_bytes()).await;
    let statuses: Vec<&str> = answers.split("HTTP/1.1 ").skip(1).map(|answer| &answer[..3]).collect();
    assert_eq!(statuses, ["204", "200", "400"], "{answers}");
    assert!(answers.contains("\r\n\r\nfigsHTTP") && answers.contains("not a valid HTTP request"), "{answers}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_that_stalls_gets_408() {
    let cluster = Cluster::start(1).await;
    let (http, put) = (cluster.http(1), format!("PUT {ALICE} HTTP/1.1\r\nContent-Length: 9\r\n"));
    let body = format!("{put}\r\nfigs");
    let (in_headers, in_body) = tokio::join!(http.raw(put.as_bytes()), http.raw(body.as_bytes()));
    assert_answer(&in_headers, 408, "empty line");
    assert_answer(&in_body, 408, "check Content-Length");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_site_cannot_use_a_browser() {
    let cluster = Cluster::start_with_flags(1, &["--http-hosts", "DB.example"]).await;
    let http = cluster.http(1);
    let (own, browser) = (format!("http://{}", http.0), ("User-Agent", "Mozilla/5.0"));
    let post = async |headers: &[(&str, &str)]| http.send("POST", ALICE, headers, "v").await.status;
    assert_eq!(post(&[("Origin", "http://other.example")]).await, 403);
    assert_eq!(post(&[("Origin", "null")]).await, 403);
    assert_eq!(post(&[("Origin", &own), ("Sec-Fetch-Site", "same-site")]).await, 403);
    assert_eq!(
        post(&[("Origin", "http://other.example"), ("Host", "other.example")]).await,
        403,
        "its name leads here"
    );
    http.send("GET", ALICE, &[browser, ("Host", "other.example:7480")], "").await.expect_saying(403, "http_hosts");
    let missing = http.send("GET", ALICE, &[browser, ("Host", "localhost:7480")], "").await.expect(404);
    assert_eq!(missing.header("Cross-Origin-Resource-Policy"), "same-origin", "a 404 must look like a value");
    let fetch = [browser, ("Sec-Fetch-Site", "cross-site"), ("Sec-Fetch-Dest", "empty")];
    http.send("GET", ALICE, &fetch, "").await.expect_saying(403, "may not read");

    assert_eq!(post(&[("Origin", &own)]).await, 204);
    assert_eq!(post(&[("Origin", "http://db.example:80"), ("Host", "db.example:80")]).await, 204);
    assert_eq!(post(&[("Host", "any.example")]).await, 204, "no browser");
    let powershell = ("User-Agent", "Mozilla/5.0 (Windows NT 10.0; en-US) WindowsPowerShell/5.1");
    assert_eq!(post(&[powershell, ("Host", "any.example")]).await, 204, "no browser either");
    let value = http.send("GET", ALICE, &[("Origin", &own)], "").await;
    assert!(
        value.header("Content-Security-Policy").starts_with("sandbox")
            && !value.headers.contains_key("Access-Control-Allow-Origin")
    );
}
