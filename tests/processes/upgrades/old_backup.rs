//! Copies the backup of a release so that today's build may continue it.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use starling_tests::copy_directory;
use xxhash_rust::xxh3::xxh3_128;

/// A generation is continued for only a week. So the copy's manifests say that it has just begun.
pub fn copy_as_recent(fixture: &Path, backup: &Path) {
    copy_directory(fixture, backup);
    let generation = backup.read_dir().unwrap().next().unwrap().unwrap().path();
    let names = generation.read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut manifests = Vec::from_iter(names.filter(|name| name != "data"));
    manifests.sort();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let mut parent: Option<(String, String)> = None;
    for name in manifests {
        let mut text = fs::read_to_string(generation.join(&name)).unwrap();
        let began = &serde_json::from_str::<serde_json::Value>(&text).unwrap()["generation"]["began"];
        text = text.replacen(&format!("\"began\":{began}"), &format!("\"began\":{now}"), 1);
        if let Some((old, new)) = &parent {
            text = text.replace(old, new);
        }
        let new_name = format!("{}-{:032x}.json", name.rsplit_once('-').unwrap().0, xxh3_128(text.as_bytes()));
        fs::remove_file(generation.join(&name)).unwrap();
        fs::write(generation.join(&new_name), text).unwrap();
        parent = Some((name, new_name));
    }
}
