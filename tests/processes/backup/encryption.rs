//! Backups that are encrypted with age.

use std::fs;

use starling_tests::text;

use super::{Target, contents, new_identity, set, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_backup_is_continued_without_a_private_key_and_restored_only_with_one() {
    let (_cluster, starling, client) = single_node().await;
    let (target, carts) = (Target::new(&starling, "backups"), client.bucket("carts").unwrap());
    let [(first, to_first), (second, to_second), (foreign, _)] =
        ["first.key", "second.key", "foreign.key"].map(|name| new_identity(&starling, name));
    let encrypt = ["--encrypt-to", to_first.as_str(), "--encrypt-to", to_second.as_str()];
    set(&carts, "secret key", "secret apples").await;
    target.create(&encrypt);
    set(&carts, "secret key", "secret beans").await;
    assert_eq!(target.create(&encrypt)["full"], false);
    for file in target.files() {
        let stored = String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
        let is_manifest = file.extension().is_some();
        assert!(is_manifest || stored.starts_with("age-encryption.org/v1\n"), "{}", file.display());
        assert!(!stored.contains("secret"), "{}", file.display());
    }
    assert_eq!(target.generations(0, "verify", &[])[0]["encrypted"], true);

    let forgotten = starling.error(2, &target.backup_args("create", &[]));
    assert!(text(&forgotten["message"]).contains("is encrypted"), "{forgotten}");

    carts.delete("secret key").await.unwrap();
    for refusal in [target.refusal(&[]), target.refusal(&["--identity", foreign.as_str()])] {
        assert!(refusal.contains("the backup is encrypted, and no key fits"), "{refusal}");
    }
    assert!(contents(&client, "carts").await.is_empty());
    assert_eq!(target.generations(0, "verify", &["--identity", first.as_str()])[0]["points"], 2);
    target.restore(&["--identity", second.as_str()]);
    assert_eq!(contents(&client, "carts").await, ["secret key=secret beans"]);
}
