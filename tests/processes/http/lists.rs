//! Lists of buckets and keys, preference lists, and the resources that describe a node.

use serde_json::{Value, json};
use starling_tests::{Cluster, PATIENT_NODES, Reply, Starling, list, text};

use super::ALICE;

fn chunks(reply: &Reply) -> Vec<Value> {
    assert_eq!(reply.header("Transfer-Encoding"), "chunked");
    serde_json::Deserializer::from_slice(&reply.body).into_iter().map(Result::unwrap).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_forms_of_a_list_have_every_key_that_is_not_deleted() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let (http, carts) = (cluster.http(1), cluster.patient_client().await.bucket("carts").unwrap());
    let names: Vec<String> = (0..2_100).map(|number| format!("k{number:04}")).collect();
    let written = carts.put_many(names.iter().map(|name| (name.clone(), "v"))).await;
    assert!(written.iter().all(Result::is_ok));
    for path in [ALICE, "/buckets/carts/keys/a%FF", "/buckets/other/keys/k"] {
        http.put(path, "v").await.expect(204);
    }
    http.delete(ALICE).await.expect(204);

    let whole = http.get("/buckets/carts/keys?keys=true&props=false").await.expect(200).json();
    assert_eq!(whole, json!({ "keys": names, "keys_base64": ["Yf8="] }));
    let stream = chunks(&http.get("/types/default/buckets/carts/keys?keys=stream&prefix=k").await.expect(200));
    let streamed: Vec<&str> = stream.iter().flat_map(|chunk| list(&chunk["keys"])).map(text).collect();
    assert_eq!(streamed, names);
    assert!(stream.len() > 3 && stream.last() == Some(&json!({ "keys": [] })), "{}", stream.len());
    assert_eq!(http.get("/buckets/none/keys?keys=true").await.json(), json!({ "keys": [] }));

    let page = http.get("/v1/keys?bucket=carts&prefix=k1&after=k1000&limit=2").await.expect(200).json();
    let of_command =
        Starling::of(&cluster).json(0, &["keys", "carts", "--prefix", "k1", "--after", "k1000", "--limit", "2"]);
    assert_eq!(page, of_command);

    assert_eq!(http.get("/buckets?buckets=true").await.json(), json!({ "buckets": ["carts", "other"] }));
    let stream = chunks(&http.get("/types/default/buckets?buckets=stream").await.expect(200));
    assert_eq!(stream, [json!({ "buckets": ["carts", "other"] }), json!({ "buckets": [] })]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preference_list_has_a_fallback_for_a_primary_that_is_down() {
    let mut cluster = Cluster::start(4).await;
    let client = cluster.client().await;
    let (primaries, fallback) =
        (cluster.primaries(&client, "carts", "alice"), cluster.fallbacks(&client, "carts", "alice")[0]);
    let partition = client.locate("carts", "alice").await.unwrap().preference.partition().0;
    let entry =
        |index: usize| json!({ "partition": partition, "node": format!("n{index}"), "primary": index != fallback });
    let (http, path) = (cluster.http(fallback), format!("{ALICE}/preflist"));
    assert_eq!(
        http.get(&path).await.json(),
        json!({ "preflist": primaries.iter().copied().map(entry).collect::<Vec<_>>() })
    );
    cluster.kill(primaries[0]);
    cluster.wait_noticed_dead(primaries[0]).await;
    assert_eq!(
        http.get(&path).await.json(),
        json!({ "preflist": [entry(primaries[1]), entry(primaries[2]), entry(fallback)] })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_riak_find_what_they_look_for() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(1);
    assert_eq!(http.get("/ping").await.expect(200).text(), "OK");
    let stats = http.get("/stats").await.json();
    assert!(text(&stats["riak_kv_version"]).starts_with("2.") && stats["nodename"] == "n1", "{stats}");
    let resources = http.send("GET", "/", &[("Accept", "application/json")], "").await.json();
    for name in
        ["buckets", "keys", "object", "props", "bucket_type", "preflist", "crdt", "counter", "index", "ping", "stats"]
    {
        assert!(text(&resources[format!("riak_kv_wm_{name}")]).starts_with('/'), "{name}");
    }
    let page = http.send("GET", "/", &[("Accept", "text/html,*/*;q=0.8")], "").await.expect(200);
    assert!(page.header("Content-Type").starts_with("text/html"));
    for left_out in
        ["/riak/carts/alice", "/buckets/carts/index/city_bin", "/types/default/buckets/b/datatypes/k", "/mapred"]
    {
        assert_eq!(http.get(left_out).await.expect(404).header("X-Starling-Error"), "invalid", "{left_out}");
    }
    for path in [
        "props",
        "buckets?buckets=true",
        "buckets/b/props",
        "buckets/b/keys?keys=true",
        "buckets/b/keys/k",
        "buckets/b/keys/k/preflist",
    ] {
        assert_eq!(http.get(&format!("/types/hlls/{path}")).await.expect(404).text(), "Unknown bucket type: hlls\n");
    }
    http.put("/types/hlls/buckets/b/keys/k", "v").await.expect_saying(404, "Unknown bucket type: hlls");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reports_are_those_of_the_command_line() {
    let mut cluster = Cluster::start(4).await;
    let client = cluster.client().await;
    let [down, up, _] = cluster.primaries(&client, "carts", "alice")[..] else { panic!("three primaries") };
    let (http, starling) = (cluster.http(up), Starling::of_node(&cluster, up));
    starling.json(0, &["bucket", "set", "carts", "--ttl", "1h"]);
    cluster.kill(down);
    cluster.wait_noticed_dead(down).await;
    http.put(&format!("{ALICE}?w=all&sloppy=true"), "figs").await.expect(204);

    let both =
        async |path: &str, command: &[&str]| (http.get(path).await.expect(200).json(), starling.json(0, command));
    let fields = |report: &Value| report.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    let (served, printed) = both("/v1/buckets?overview=true", &["bucket", "list"]).await;
    assert_eq!((&served["buckets"], &served["others"]), (&printed["buckets"], &printed["others"]));
    assert_eq!((fields(&served), fields(&served["overview"])), (fields(&printed), fields(&printed["overview"])));
    for (path, command) in
        [("/v1/buckets/carts", &["bucket", "show", "carts"][..]), ("/v1/tombstones", &["tombstones"])]
    {
        let (served, printed) = both(path, command).await;
        assert_eq!(served, printed);
    }
    let (served, printed) = both("/v1/ring", &["cluster", "ring"]).await;
    assert_eq!(
        (&served["ring"], &served["members"], &served["coming"]),
        (&printed["ring"], &printed["members"], &Value::Null)
    );
    let (served, printed) = both("/v1/cluster", &["cluster", "status"]).await;
    assert_eq!(
        (fields(&served["nodes"][0]), &served["nodes"][down - 1]["state"]),
        (fields(&printed["nodes"][0]), &json!("silent"))
    );
    assert!(served["remarks"].to_string().contains(&format!("for n{down}")), "{served}");
    let served = http.get("/v1/doctor").await.expect(200).json();
    let silent = format!("n{down} does not answer");
    assert!(served["healthy"] == false && served["findings"][0].to_string().contains(&silent), "{served}");
    let (served, printed) = both("/v1/hints", &["node", "hints"]).await;
    assert!(
        fields(&served) == fields(&printed)
            && list(&served["hints"]).iter().any(|hints| hints["target"] == format!("n{down}"))
    );
    for (path, command) in [
        ("/v1/transfers", &["cluster", "transfers"][..]),
        ("/v1/nodes", &["node", "info"]),
        ("/v1/top", &["node", "top", "--looks", "1"]),
        ("/v1/locate?bucket=carts&key=alice", &["locate", "carts", "alice"]),
    ] {
        let (served, printed) = both(path, command).await;
        assert_eq!(fields(&served), fields(&printed));
    }
    for (declaration, _) in starling_admin::surveyed_reports() {
        let (path, command) = (declaration.path(), ["report", declaration.name]);
        let (served, printed) = both(&path, &command).await;
        assert_eq!(fields(&served), fields(&printed), "{path}");
        let shown = starling.run(&command).text();
        assert!(fields(&served).iter().all(|field| shown.contains(field.as_str())), "{path}: {shown}");
    }
}
