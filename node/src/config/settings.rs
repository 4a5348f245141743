//! The text of each setting, and where it came from.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::config::Mistake;
use crate::config::file::{self, Entry, Unreadable};
use crate::config::keys::KEYS;
use crate::config::traces::{self, ExportOptions, Otel};
use crate::config::variables::{self, Variable};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Default,
    /// A path and a line.
    File(PathBuf, usize),
    Environment(String),
    Flag(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Default => f.write_str("default"),
            Source::File(path, line) => write!(f, "{}, line {line}", path.display()),
            Source::Environment(name) => f.write_str(name),
            Source::Flag(flag) => f.write_str(flag),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    values: BTreeMap<&'static str, (String, Source)>,
    /// Unknown names, and values of a wrong type. `Config::from_settings` reports them together with the mistakes that
    /// it finds.
    pub mistakes: Vec<Mistake>,
    /// Warnings about unknown or unusable variables. These are not errors, because the variables may belong to a
    /// script.
    pub warnings: Vec<Mistake>,
    /// The file cannot be read, so settings are missing.
    pub is_incomplete: bool,
    pub(super) export_options: ExportOptions,
}

impl Settings {
    /// The precedence, highest first: flags, `STARLING_*` variables, the file, `OTEL_*` variables, defaults.
    /// `file` is a path and its text.
    pub fn collect(
        file: Option<(&Path, &str)>,
        environment: impl Iterator<Item = (String, String)>,
        flags: impl Iterator<Item = (String, String)>,
    ) -> Settings {
        let mut settings = Settings::default();
        for key in KEYS {
            if let Some(default) = key.default {
                settings.values.insert(key.name, (default.to_owned(), Source::Default));
            }
        }
        let (otel, environment): (BTreeMap<_, _>, _) = environment
            .partition(|(name, value)| name.starts_with(traces::PREFIX) && !variables::describes_service(name, value));
        settings.add_otel(Otel::read(otel));
        if let Some((path, text)) = file {
            settings.add_file(path, text);
        }
        for (name, value) in environment {
            settings.add_variable(name, value);
        }
        for (key, value) in flags {
            let flag = Source::Flag(format!("--{}", key.replace('_', "-")));
            settings.set(&key, value, flag);
        }
        settings.derive();
        settings
    }

    pub fn get(&self, key: &str) -> Option<(&str, &Source)> {
        self.values.get(key).map(|(value, source)| (value.as_str(), source))
    }

    /// Defaults that follow from other settings.
    fn derive(&mut self) {
        let of = |key: &str| self.values.get(key).map(|(value, _)| value.clone());
        let derived =
            [("data_dir", of("name").map(|name| format!("starling-data/{name}"))), ("advertise", of("listen"))];
        for (key, value) in derived {
            if let Some(value) = value {
                self.values.entry(key).or_insert((value, Source::Default));
            }
        }
    }

    fn add_otel(&mut self, Otel { settings, options, warnings, .. }: Otel) {
        for (key, value, from) in settings {
            self.set(key, value, from);
        }
        self.export_options = options;
        self.warnings.extend(warnings);
    }

    fn add_file(&mut self, path: &Path, text: &str) {
        let entries = file::read(text).unwrap_or_else(|lines| {
            self.is_incomplete = true;
            let mistake = |Unreadable { line, what }| Mistake {
                key: "the file".to_owned(),
                from: Source::File(path.to_owned(), line),
                what,
            };
            self.mistakes.extend(lines.into_iter().map(mistake));
            Vec::new()
        });
        for Entry { key, line, value } in entries {
            let from = Source::File(path.to_owned(), line);
            match value {
                Ok(value) => self.set(&key, value, from),
                Err(what) => self.mistakes.push(Mistake { key, from, what }),
            }
        }
    }

    fn add_variable(&mut self, name: String, value: String) {
        let key = name.strip_prefix(variables::PREFIX).unwrap_or(&name).to_lowercase();
        match Variable::of(&name, &value) {
            Variable::Setting => self.set(&key, value, Source::Environment(name)),
            Variable::Unknown => {
                let what = "is not a setting, and is ignored; `starling-node config` lists the settings".to_owned();
                self.warnings.push(Mistake { key, from: Source::Environment(name), what });
            }
            Variable::Foreign => {}
        }
    }

    fn set(&mut self, key: &str, value: String, from: Source) {
        match KEYS.iter().find(|known| known.name == key) {
            Some(known) => {
                self.values.insert(known.name, (value, from));
            }
            None => self.mistakes.push(Mistake { key: key.to_owned(), from, what: unknown(key) }),
        }
    }
}

fn unknown(key: &str) -> String {
    let distance = |known: &&str| strsim::damerau_levenshtein(known, key);
    match KEYS.iter().map(|known| known.name).min_by_key(distance).filter(|known| distance(known) <= 3) {
        Some(close) => format!("is not a setting; did you mean `{close}`?"),
        None => "is not a setting; `starling-node config` lists them all".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> impl Iterator<Item = (String, String)> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect::<Vec<_>>().into_iter()
    }

    #[test]
    fn flags_win_over_environment_over_file_over_defaults() {
        let file = "zone = \"file\"\nlog = \"file\"\nname = \"file\"\nseeds = [\"a:1\", \"b:2\"]";
        let environment =
            pairs(&[("STARLING_LOG", "env"), ("STARLING_NAME", "env"), ("STARLING_NODES", "x"), ("HOME", "/")]);
        let flags = pairs(&[("name", "flag")]);
        let settings = Settings::collect(Some((Path::new("s.toml"), file)), environment, flags);
        assert_eq!(settings.get("zone"), Some(("file", &Source::File("s.toml".into(), 1))));
        assert_eq!(settings.get("log"), Some(("env", &Source::Environment("STARLING_LOG".to_owned()))));
        assert_eq!(settings.get("name"), Some(("flag", &Source::Flag("--name".to_owned()))));
        assert_eq!(settings.get("listen"), Some(("127.0.0.1:7401", &Source::Default)));
        assert_eq!(settings.get("seeds").unwrap().0, "a:1,b:2");
    }

    #[test]
    fn a_setting_can_replace_a_default_that_is_derived_from_others() {
        let settings = Settings::collect(None, pairs(&[]), pairs(&[("name", "n7"), ("listen", "127.0.0.1:9")]));
        assert_eq!(settings.get("data_dir"), Some(("starling-data/n7", &Source::Default)));
        assert_eq!(settings.get("advertise"), Some(("127.0.0.1:9", &Source::Default)));
        let settings = Settings::collect(None, pairs(&[]), pairs(&[("data_dir", "/var"), ("advertise", "a:1")]));
        assert_eq!((settings.get("data_dir").unwrap().0, settings.get("advertise").unwrap().0), ("/var", "a:1"));
    }

    #[test]
    fn an_unknown_variable_is_worth_a_warning_and_a_service_of_kubernetes_none() {
        let environment =
            pairs(&[("STARLING_HOME", "/srv"), ("STARLING_PORT", "tcp://10.96.0.7:7401"), ("HOME", "/root")]);
        let settings = Settings::collect(None, environment, pairs(&[]));
        assert_eq!(settings.mistakes, []);
        let warnings: Vec<String> = settings.warnings.iter().map(ToString::to_string).collect();
        let expected =
            "home (STARLING_HOME): is not a setting, and is ignored; `starling-node config` lists the settings";
        assert_eq!(warnings, [expected]);
    }

    #[test]
    fn an_unknown_name_is_reported_with_the_most_similar_setting() {
        let file = "zonne = \"a\"\nlisten = { port = 1 }";
        let environment = pairs(&[("STARLING_DATA_DRI", "x")]);
        let settings = Settings::collect(Some((Path::new("s.toml"), file)), environment, pairs(&[]));
        let texts: Vec<String> = settings.mistakes.iter().map(ToString::to_string).collect();
        assert_eq!(
            texts,
            [
                "zonne (s.toml, line 1): is not a setting; did you mean `zone`?",
                "listen (s.toml, line 2): is a table; write `listen = \"127.0.0.1:7401\"`",
                "data_dri (STARLING_DATA_DRI): is not a setting; did you mean `data_dir`?",
            ]
        );
    }
}
