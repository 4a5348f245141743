//! The subjects and roles of common issuers, which are not valid names in Starling.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};
use starling_proto::access::AccessRequest;
use starling_tests::{Starling, eventually};

use super::issuer::{Issuer, Key};
use super::{ALICE, Session, bearer, claims, cluster_of, once_accepted, wait_until_logged, whoami};

const CART: &str = "system:serviceaccount:shop:cart";

#[tokio::test(flavor = "multi_thread")]
async fn rules_give_each_subject_its_own_user_and_refuse_the_others() {
    let key = Key::ecdsa("k");
    let issuer = Issuer::start(&[&key]).await;
    let rules = "system:serviceaccount:*:* -> *.*, f:ldap:* -> *, repo:acme/shop:* -> ci, \
                 *#EXT#@acme.example -> *@guest, o'brien@acme.example -> obrien, jürgen -> juergen";
    let cluster = cluster_of(&issuer, &["--oidc-user-map", rules]).await;
    let token = |subject: &str| key.sign(&claims(&issuer, json!({ "sub": subject })));
    for (subject, user) in [
        (CART, "shop.cart"),
        ("f:ldap:alice", "alice"),
        ("repo:acme/shop:ref:refs/heads/main", "ci"),
        ("bob_example#EXT#@acme.example", "bob_example@guest"),
        ("o'brien@acme.example", "obrien"),
        ("jürgen", "juergen"),
    ] {
        cluster.add_user(user, &[], None).await;
        let who = once_accepted(&cluster, &token(subject)).await;
        assert_eq!([&who["user"], &who["oidc"]["subject"]], [user, subject]);
    }
    for (subject, reason) in [
        ("system:serviceaccount:test:cart", "no user test.cart"),
        ("f:ldap:shop.cart", "another subject the same name"),
        ("f:ldap:ci", "another subject the same name"),
        ("f:ldap:root", "root logs in only"),
        ("alice", "no rule"),
        ("repo:acme/shop-fork:ref:refs/heads/main", "no rule"),
    ] {
        whoami(&cluster, &token(subject)).await.expect_saying(401, reason);
    }

    Session::anonymous(&cluster).await.authorized_by(bearer(&token(CART))).put(ALICE, "tea").await.expect(403);
    eventually("the audit log names the subjects", async || {
        let lines = cluster.audit_lines(1);
        let is_refused = |line: &Value| line["reason"].as_str().is_some_and(|reason| reason.contains("shop-fork"));
        let is_mapped = |line: &Value| line["user"] == "shop.cart" && line["subject"] == CART;
        (lines.iter().any(is_refused) && lines.iter().any(is_mapped)).then_some(()).ok_or(format!("{lines:?}"))
    })
    .await;
    cluster.change_access(AccessRequest::RemoveUser("shop.cart".parse().unwrap())).await;
    whoami(&cluster, &token(CART)).await.expect_saying(401, "no user shop.cart");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_below_a_name_with_dots_names_the_user() {
    let key = Key::ecdsa("k");
    let issuer = Issuer::start(&[&key]).await;
    let cluster = cluster_of(&issuer, &["--oidc-user-claim", "kubernetes.io.serviceaccount.name"]).await;
    cluster.add_user("cart", &[], None).await;
    let pod = json!({ "sub": CART, "kubernetes.io": { "namespace": "shop", "serviceaccount": { "name": "cart" } } });
    assert_eq!(once_accepted(&cluster, &key.sign(&claims(&issuer, pod))).await["user"], "cart");
    wait_until_logged(&cluster, "leaves out the namespace").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_subject_gets_its_mapped_roles_and_whoami_and_the_log_explain_the_others() {
    let key = Key::ecdsa("k");
    let issuer = Issuer::start(&[&key]).await;
    let rules = "Starling.Write -> writer, /* -> *, acme:ops -> operator";
    let cluster = cluster_of(&issuer, &["--oidc-roles-claim", "roles", "--oidc-role-map", rules]).await;
    let roles = ["Starling.Write", "/reader", "acme:ops", "admin", "/admin", "/sales"];
    let token = key.sign(&claims(&issuer, json!({ "sub": "o'brien#EXT#@acme.example", "roles": roles })));
    let who = once_accepted(&cluster, &token).await;
    assert_eq!(who["user"], "o'brien#EXT#@acme.example");
    assert_eq!(who["roles"], json!(["operator", "reader", "writer"]));
    let warnings = [
        r#"the role "admin" is ignored: no rule of oidc_role_map matches it"#,
        r#"the role "/admin" is ignored: only a rule of oidc_role_map that ends with `-> admin` gives admin"#,
        r#"the role "sales" is ignored: Starling has no such role"#,
    ];
    assert_eq!(who["oidc"]["warnings"], json!(warnings));
    wait_until_logged(&cluster, "no rule of oidc_role_map").await;

    let mut http = Session::anonymous(&cluster).await.authorized_by(bearer(&token));
    http.put(ALICE, "tea").await.expect(204);
    http.get("/v1/users").await.expect(403);

    let starling = Starling::of(&cluster);
    let file = starling.file("token", &token);
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    let command = ["whoami", "--token-file", &file];
    assert_eq!(starling.json(0, &command), who);
    assert!(starling.run(&command).text().contains(warnings[0]));
}
