//! All records are checked before the first write.

use crate::{Check, Duplicates, ImportFile, KEPT_MALFORMED, ReadOptions};

/// Checks files whose key is `id`. They are named 0, 1 and so on.
fn check(texts: &[&str], types: &[&str]) -> Check {
    let dir = tempfile::tempdir().unwrap();
    let types: Vec<_> = types.iter().map(|field| field.parse().unwrap()).collect();
    let open = |(position, text): (usize, &&str)| {
        let file = position.to_string();
        let path = dir.path().join(&file);
        std::fs::write(&path, text).unwrap();
        ImportFile::open(&path, ReadOptions { file: &file, key: "id", types: &types, ..ReadOptions::default() })
            .unwrap()
    };
    let files: Vec<ImportFile> = texts.iter().enumerate().map(open).collect();
    Check::of(&files, &|_| {}).unwrap()
}

#[test]
fn a_key_is_a_duplicate_in_any_later_file() {
    let found = check(&["id,n\na,1\nb,2\n", "{\"id\":\"c\"}\n{\"id\":\"a\"}\n{\"id\":\"c\"}\n"], &[]);
    assert_eq!(found.duplicates, Duplicates { records: 2, first_file: Some("1".to_owned()), first_line: Some(2) });
    assert_eq!((found.records, found.malformed), (5, 0));
}

#[test]
fn a_file_that_ends_within_a_malformed_record_is_truncated() {
    let truncated = |text| check(&[text], &[]).truncated.map(|record| record.line);
    for text in ["id,n,m\na,1,2\nb,1", "id,n\na,1\nb,\"open", "{\"id\":1}\n\n{\"id\":2,\"n"] {
        assert_eq!(truncated(text), Some(3), "{text}");
    }
    for text in ["id,n\na,1\nb,2", "id,n\na,1\nb\n", "id,n\na\nb,2", "{\"id\":1}\n{\"n\":2}"] {
        assert_eq!(truncated(text), None, "{text}");
    }
}

#[test]
fn a_swapped_date_is_found_after_more_malformed_records_than_are_kept() {
    let text = format!("id,at\n{}a,11/30/2026\n", "b,never\n".repeat(KEPT_MALFORMED));
    let found = check(&[&text], &["at=time:%d/%m/%Y"]);
    assert_eq!((found.malformed, found.first_malformed.len()), (1001, KEPT_MALFORMED));
    assert_eq!(found.swapped_date.unwrap().line, 1002);
}
