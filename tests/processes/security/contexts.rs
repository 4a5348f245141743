//! A secure cluster accepts only contexts that it has signed.

use starling_client::{Bucket, Context};
use starling_core::context::Context as Unsigned;
use starling_core::ids::RequestId;
use starling_core::object::CausalContext;
use starling_core::quorum::Level;
use starling_core::token::Token;
use starling_tests::{Cluster, Starling, eventually, put_request, texts};

/// The size of a context's signature: a marker byte, the generation of the key, and the tag.
const SIGNATURE_BYTES: usize = 21;

async fn carts_of(cluster: &Cluster) -> Bucket {
    cluster.client().await.bucket("carts").unwrap()
}

async fn refusal_of(carts: &Bucket, context: Context) -> String {
    carts.put("alice", "forged").context(context).await.map(drop).unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_context_that_covers_unseen_writes_is_refused_with_and_without_a_signature() {
    let cluster = Cluster::start_secure(3).await;
    let (client, carts) = (cluster.client().await, carts_of(&cluster).await);
    carts.put("alice", "apples").w(Level::All).await.unwrap();
    let read = carts.get("alice").await.unwrap();
    let signed = read.context().unwrap();

    // Forge a counter that is too high. If it were accepted, the node that owns the counter would mistake its own
    // directory for an old copy.
    let clock = read.clock().entries().map(|(history, counter)| (*history, counter + 1000)).collect();
    let key = put_request("carts", "alice", "", RequestId(1)).key;
    let seen = CausalContext { clock, ..CausalContext::default() };
    let forged = Unsigned::new(client.layout().cluster(), Token::of(&key), seen).encode();
    assert!(refusal_of(&carts, Context::from_bytes(forged.clone())).await.contains("has no signature"));
    let with_old_signature = Context::from_bytes([&signed.as_bytes()[..SIGNATURE_BYTES], &forged].concat());
    assert!(refusal_of(&carts, with_old_signature).await.contains("does not match"));
    eventually("both are in the audit logs", || async {
        let lines = (1..=3).flat_map(|index| cluster.audit_lines(index));
        let refusals = lines.filter(|line| line["action"] == "write `carts`" && line["outcome"] == "refused").count();
        if refusals == 2 { Ok(()) } else { Err(format!("{refusals} are")) }
    })
    .await;

    assert_eq!(texts(&carts.get("alice").r(Level::All).await.unwrap()), ["apples"]);
    let stored = carts.put("alice", "pears").context(signed).await.unwrap();
    carts.put("alice", "plums").context(stored.context()).w(Level::All).await.unwrap();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["plums"], "the context of a put is signed too");
}

#[tokio::test(flavor = "multi_thread")]
async fn http_signs_and_checks_contexts_too() {
    const PATH: &str = "/buckets/carts/keys/alice";
    let cluster = Cluster::start_secure(3).await;
    cluster.http(1).put(&format!("{PATH}?w=all"), "apples").await.expect(204);
    let context = cluster.http(2).get(PATH).await.expect(200).header("x-riak-vclock").to_owned();
    // Base64 has 4 characters for 3 bytes.
    let unsigned = &context[SIGNATURE_BYTES / 3 * 4..];
    cluster.http(3).send("PUT", PATH, &[("x-riak-vclock", unsigned)], "x").await.expect_saying(400, "no signature");
    cluster.http(3).send("PUT", &format!("{PATH}?w=all"), &[("x-riak-vclock", &context)], "pears").await.expect(204);
    assert_eq!(cluster.http(1).get(PATH).await.expect(200).text(), "pears");
    cluster.http(1).delete(PATH).await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_context_outlives_restarts_and_a_rotation_until_its_key_is_retired() {
    let mut cluster = Cluster::start_secure(3).await;
    let context = carts_of(&cluster).await.put("alice", "apples").await.unwrap().context().unwrap();
    Starling::of(&cluster).json(0, &["cluster", "context-key", "rotate"]);
    cluster.kill_all();
    cluster.restart_all().await;
    let carts = carts_of(&cluster).await;
    carts.put("alice", "pears").context(context.clone()).await.unwrap();
    Starling::of(&cluster).json(0, &["cluster", "context-key", "rotate", "--retire-old"]);
    assert!(refusal_of(&carts, context).await.contains("a key that was retired"));
}

#[tokio::test(flavor = "multi_thread")]
async fn contexts_of_the_open_cluster_are_refused_once_their_time_is_over() {
    let mut cluster = Cluster::start(1).await;
    let context = carts_of(&cluster).await.put("alice", "apples").await.unwrap().context().unwrap();
    for (tls, time) in [("prefer", "0s"), ("require", "1day"), ("require", "0s")] {
        carts_of(&cluster).await.put("alice", "pears").context(context.clone()).await.unwrap();
        cluster.stop(1);
        cluster.set_tls(tls);
        cluster.use_tls();
        cluster.set_flags(&["--unsigned-contexts-for", time]);
        cluster.restart(1).await;
    }
    assert!(refusal_of(&carts_of(&cluster).await, context).await.contains("has no signature"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_only_write_gets_no_context_and_no_count_of_siblings() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("bob", &["write:carts"], None).await;
    carts_of(&cluster).await.put("alice", "1234").await.unwrap();
    let carts = cluster.client_of("bob").await.bucket("carts").unwrap();
    assert_eq!(carts.put("alice", "guess").await.unwrap().siblings(), 1);
    assert_eq!(carts.delete("alice").await.unwrap().context(), None, "it has the hashes of the deleted values");
}
