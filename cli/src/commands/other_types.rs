//! Tells the user when another bucket type has the same key or bucket name.
//!
//! The notes are only hints. So their requests may fail, and are not sent if the output is JSON. `implied_type.rs` has the
//! checks of a command without `--type`.

use std::time::Duration;

use futures::future::join_all;
use starling_admin::bucket_names::key_command;
use starling_admin::units::plural;
use starling_backup::with_each_type;
use starling_client::Client;
use starling_core::name::{BucketName, BucketType, ObjectKey};

use crate::commands::implied_type::Accepts;
use crate::connect::session::Session;
use crate::connect::table::describe;
use crate::output::{Failure, Kind, Out};

/// The longest delay for a hint.
pub const TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if the key has no value, but another type has this key. A key that the user may not read counts as absent there.
pub async fn check_key(key: &ObjectKey, accepts: Accepts, session: &Session) -> Result<(), Failure> {
    let own = session.bucket(key.bucket()).get(key.key().clone()).await;
    if !own.is_ok_and(|fetched| !fetched.is_found()) {
        return Ok(());
    }
    let others = namesakes_with_key(key, &session.client()).await;
    let Some(other) = others.into_iter().find(|other| accepts(other.bucket().properties())) else { return Ok(()) };
    let (found, implied) = (other.bucket().bucket_type(), key.bucket().bucket_type());
    Err(Failure::failed(format!("only the type `{found}` has this key, so nothing was changed")).hint(format!(
        "use `--type {found}` for that key, which `{}` shows; or use `--type {implied}`",
        key_command("get", &other)
    )))
}

/// Names the other types that have this key.
pub async fn note_key(key: &ObjectKey, session: &Session, out: &Out) {
    let Some(client) = client_for_hints(session, out) else { return };
    for other in namesakes_with_key(key, &client).await {
        out.note(format!("the type `{}` has this key: `{}`", other.bucket().bucket_type(), key_command("get", &other)));
    }
}

async fn namesakes_with_key(key: &ObjectKey, client: &Client) -> Vec<ObjectKey> {
    let look = async |bucket: BucketName| {
        let other = ObjectKey::new(bucket.clone(), key.key().clone()).ok()?;
        let get = client.bucket_named(bucket).get(key.key().clone());
        let get = if other.bucket().properties().uses_paxos() { get.stale() } else { get };
        get.await.ok()?.is_found().then_some(other)
    };
    join_all(namesakes(key.bucket()).map(look)).await.into_iter().flatten().collect()
}

/// Names the other types that have keys of this group. `group_key` is the group with its `/`.
pub async fn note_group(group_key: &ObjectKey, session: &Session, out: &Out) {
    let Some(client) = client_for_hints(session, out) else { return };
    let look = async |other: BucketName| {
        let page = client.bucket_named(other.clone()).keys().prefix(group_key.key().clone()).limit(1).await.ok()?;
        let advice = if other.properties().has_ranges() {
            format!("use `--type {}`", other.bucket_type())
        } else {
            let ordered = if other.properties().uses_paxos() { BucketType::OrderedStrict } else { BucketType::Ordered };
            format!("its type has no ranges, so put the keys, or import an export of them, with `--type {ordered}`")
        };
        (!page.keys.is_empty()).then(|| format!("bucket {} has keys of this group: {advice}", other.label()))
    };
    let others = namesakes(group_key.bucket()).filter(|other| other.properties().has_opaque_values());
    join_all(others.map(look)).await.into_iter().flatten().for_each(|note| out.note(note));
}

/// Names another type whose bucket has this index. Without a name, any index counts.
pub async fn index_hint(bucket: &BucketName, name: Option<&str>, session: &Session, out: &Out) -> Option<String> {
    let client = client_for_hints(session, out)?;
    let look = async |other: BucketName| {
        let indexes = client.bucket_named(other.clone()).indexes().await.ok()?;
        let index = indexes.iter().find(|index| name.is_none_or(|name| index.name() == name))?;
        Some(format!("bucket {} has the index {}: use `--type {}`", other.label(), index.name(), other.bucket_type()))
    };
    let others = namesakes(bucket).filter(|other| other.properties().has_indexes());
    join_all(others.map(look)).await.into_iter().flatten().next()
}

/// Names the other types in which a bucket of this name has keys.
pub async fn note_bucket(bucket: &BucketName, session: &Session, out: &Out) {
    note_namesakes(bucket, "has keys: use", session, out).await;
}

/// An export has one type, so the user may miss the others even if this type has keys.
pub async fn note_unexported(bucket: &BucketName, session: &Session, out: &Out) {
    note_namesakes(bucket, "is a separate bucket; its keys need their own export with", session, out).await;
}

async fn note_namesakes(bucket: &BucketName, advice: &str, session: &Session, out: &Out) {
    let Some(client) = client_for_hints(session, out) else { return };
    let look = async |other: BucketName| {
        let note = || format!("bucket {} {advice} `--type {}`", other.label(), other.bucket_type());
        has_keys(&client, &other).await?.then(note)
    };
    join_all(namesakes(bucket).map(look)).await.into_iter().flatten().for_each(|note| out.note(note));
}

/// Prints a note if a table has the same name as this plain bucket, even if the table is empty.
pub async fn note_table(bucket: &BucketName, session: &Session, out: &Out) {
    if bucket.bucket_type() == BucketType::Default && !out.is_json() && describe(bucket, session, TIMEOUT).await.is_ok()
    {
        out.note(format!(
            "the table {bucket} is separate from the bucket {bucket}: for the table, use `--type tables`"
        ));
    }
}

/// Names the buckets of the other types.
pub async fn note_buckets(listed: BucketType, session: &Session, out: &Out) {
    const NAMED: usize = 10;
    let Some(client) = client_for_hints(session, out) else { return };
    let look = async |other: BucketType| client.buckets_of(other).await.unwrap_or_default();
    let others = join_all(BucketType::ALL.iter().copied().filter(|other| *other != listed).map(look)).await.concat();
    if !others.is_empty() {
        let names: Vec<String> = others.iter().take(NAMED).map(|other| other.label().to_string()).collect();
        let more = if others.len() > NAMED { ", …" } else { "" };
        let count = plural(others.len(), "bucket");
        out.note(format!(
            "other types have {count}: {}{more}. `starling bucket list` shows all types",
            names.join(", ")
        ));
    }
}

/// Whether the bucket has keys or indexes, or is an existing table. None if the cluster does not tell.
pub async fn is_in_use(bucket: &BucketName, session: &Session) -> Option<bool> {
    if bucket.properties().holds_items() {
        return match describe(bucket, session, TIMEOUT).await {
            Ok(_) => Some(true),
            Err(failure) => (failure.kind == Kind::Refused).then_some(false),
        };
    }
    let has_keys = has_keys(&session.client(), bucket).await;
    if has_keys == Some(true) || !bucket.properties().has_indexes() {
        return has_keys;
    }
    session.bucket(bucket).indexes().await.is_ok_and(|indexes| !indexes.is_empty()).then_some(true).or(has_keys)
}

fn client_for_hints(session: &Session, out: &Out) -> Option<Client> {
    (!out.is_json()).then(|| session.client().with_timeout(TIMEOUT))
}

/// None if the keys cannot be listed.
pub async fn has_keys(client: &Client, bucket: &BucketName) -> Option<bool> {
    let listing = || client.bucket_named(bucket.clone()).keys().limit(1);
    let mut page = listing().await.ok()?;
    // A page can be empty and not be the last, after many deleted keys.
    while let (true, Some(next)) = (page.keys.is_empty(), page.next.take()) {
        page = listing().after(next).await.ok()?;
    }
    Some(!page.keys.is_empty())
}

pub fn namesakes(bucket: &BucketName) -> impl Iterator<Item = BucketName> {
    with_each_type(bucket).filter(move |other| other != bucket)
}
