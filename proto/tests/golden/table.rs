//! Builds a table of encodings, and compares it with a file.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;
use starling_core::codec;

/// Longest message in the table.
const MAX_BYTES: usize = 4096;

/// Names with hexadecimal bytes, under headings. The first byte of an enum is the index of its variant.
#[derive(Default)]
pub struct Table {
    text: String,
}

impl Table {
    pub fn heading(&mut self, name: &str) {
        let gap = if self.text.is_empty() { "" } else { "\n" };
        writeln!(self.text, "{gap}[{name}]").expect("writing to a string cannot fail");
    }

    /// Adds an example, and checks that it survives decoding.
    pub fn row<T: Serialize + DeserializeOwned>(&mut self, name: &str, example: &T) {
        let bytes = codec::encode(example);
        let again: T = codec::decode(&bytes, MAX_BYTES, "an example").expect("an encoded example can be decoded");
        assert_eq!(codec::encode(&again), bytes, "{name} decodes to something else");
        self.one_way(name, example);
    }

    /// Adds an example without checking that decoding returns the same value.
    pub fn one_way<T: Serialize>(&mut self, name: &str, example: &T) {
        writeln!(self.text, "{name:<20} {}", hex(&codec::encode(example))).expect("writing to a string cannot fail");
    }

    /// Fails with the lines that differ from `tests/{file}`. Writes the file instead if `UPDATE_GOLDEN` is set.
    pub fn compare(&self, file: &str) {
        let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests").join(file);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&path, &self.text).expect("the file can be written");
            return;
        }
        let golden = std::fs::read_to_string(&path).unwrap_or_default();
        let differences = differences(&golden, &self.text);
        assert!(
            differences.is_empty() && golden == self.text,
            "\nthe wire format differs from {file}:\n{differences}\n\
             Nodes and clients of other builds use the format in this file. Append new variants and methods at the end, never \
             change a struct, and add a new method for a changed one. If lines were only added, run the test with \
             UPDATE_GOLDEN=1 to update the file.\n"
        );
    }
}

/// Adds an example for each variant of an enum. Does not compile if a variant is missing.
macro_rules! every {
    ($table:expr, $name:ident { $($variant:ident => $example:expr),+ $(,)? }) => {{
        #[allow(clippy::unneeded_struct_pattern, reason = "the pattern matches variants of every shape")]
        fn name(value: &$name) -> &'static str {
            match value {
                $($name::$variant { .. } => stringify!($variant),)+
            }
        }
        $(
            let example = $example;
            assert_eq!(name(&example), stringify!($variant));
            $table.row(stringify!($variant), &example);
        )+
    }};
}
pub(crate) use every;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The differences by heading and name.
fn differences(golden: &str, now: &str) -> String {
    let (golden, now) = (entries(golden), entries(now));
    let mut text = String::new();
    for (name, old) in &golden {
        match now.get(name) {
            None => text += &format!("  {name}: gone\n    was {old}\n"),
            Some(new) if new != old => {
                let same = old.bytes().zip(new.bytes()).take_while(|(a, b)| a == b).count();
                // Two digits per byte: the mark points to the first byte that differs.
                let mark = " ".repeat(same / 2 * 2);
                text +=
                    &format!("  {name}: changed at byte {}\n    was {old}\n    is  {new}\n        {mark}^\n", same / 2);
            }
            Some(_) => {}
        }
    }
    for (name, new) in now.iter().filter(|(name, _)| !golden.contains_key(*name)) {
        text += &format!("  {name}: new\n    is  {new}\n");
    }
    text
}

fn entries(text: &str) -> BTreeMap<String, &str> {
    let mut heading = "";
    let mut entries = BTreeMap::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        match line.rsplit_once(' ') {
            Some((name, bytes)) if !line.starts_with('[') => {
                entries.insert(format!("{heading} {}", name.trim_end()), bytes);
            }
            _ => heading = line,
        }
    }
    entries
}
