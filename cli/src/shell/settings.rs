//! Default options of a shell session.

use std::collections::BTreeMap;
use std::fmt;

use clap::{CommandFactory as _, Parser as _};
use starling_core::quorum::Level;

use crate::args::parse_duration;
use crate::dispatch::Cli;
use crate::dispatch::mistakes::has_key_subcommands;
use crate::output::Failure;

/// The options that can be set, each with the commands that it applies to. All options also apply to commands such as
/// `counters` (see `has_key_subcommands`). Other commands use the same option names for something else.
const OPTIONS: [(&str, &[&str]); 5] = [
    ("pr", &["get", "range", "delete-range", "export"]),
    ("pw", &["put", "delete", "delete-all", "delete-range", "import"]),
    ("r", &["get", "put", "delete", "range", "delete-range", "export"]),
    (
        "timeout",
        &[
            "get",
            "put",
            "delete",
            "delete-all",
            "delete-range",
            "keys",
            "range",
            "index",
            "query",
            "sql",
            "watch",
            "buckets",
            "locate",
            "import",
            "export",
            "lock",
            "transact",
            "snapshot",
        ],
    ),
    ("w", &["put", "delete", "delete-all", "delete-range", "import"]),
];

#[derive(Debug, Default)]
pub struct Settings(BTreeMap<&'static str, String>);

/// Writes the defaults in the form that `set` reads.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return writeln!(f, "nothing is set; you can set {}", names());
        }
        self.0.iter().try_for_each(|(name, value)| writeln!(f, "set {name} {value}"))
    }
}

fn names() -> String {
    OPTIONS.map(|(name, _)| name).join(", ")
}

fn known(name: &str) -> Result<&'static str, Failure> {
    let found = OPTIONS.iter().map(|(known, _)| *known).find(|known| *known == name);
    found.ok_or_else(|| Failure::usage(format!("`{name}` cannot be set; you can set {}", names())))
}

impl Settings {
    /// `words`: a name and a value, or nothing.
    pub fn set(&mut self, words: &[String]) -> Result<(), Failure> {
        let (name, value) = match words {
            [] => return Ok(()),
            [name, value] => (known(name)?, value),
            _ => return Err(Failure::usage("`set` needs a name and a value, as in `set w all`")),
        };
        match name {
            "timeout" => drop(parse_duration(value).map_err(Failure::usage)?),
            _ => drop(value.parse::<Level>().map_err(|error| Failure::usage(error.to_string()))?),
        }
        self.0.insert(name, value.clone());
        Ok(())
    }

    pub fn unset(&mut self, name: &str) -> Result<(), Failure> {
        self.0.remove(known(name)?);
        Ok(())
    }

    /// Parses a line with the default options that apply to it.
    ///
    /// # Errors
    /// The line is invalid even without the defaults.
    pub fn parse(&self, words: Vec<String>) -> Result<Cli, clap::Error> {
        let mut line: Vec<String> = std::iter::once("starling".to_owned()).chain(words).collect();
        let mut cli = Cli::try_parse_from(&line)?;
        // Options can stand before the command.
        let command = Cli::command().try_get_matches_from(&line)?.subcommand_name().unwrap_or_default().to_owned();
        for (name, value) in &self.0 {
            let applies = has_key_subcommands(command.as_str())
                || OPTIONS.iter().any(|(option, commands)| option == name && commands.contains(&command.as_str()));
            let (flag, with_value) = (format!("--{name}"), format!("--{name}="));
            // After `--` there are no options.
            let end = line.iter().position(|word| word == "--").unwrap_or(line.len());
            if !applies || line[..end].iter().any(|word| *word == flag || word.starts_with(&with_value)) {
                continue;
            }
            let mut more = line.clone();
            more.insert(end, format!("{flag}={value}"));
            // A default that does not fit is skipped. For example, --r applies only to a put that reads.
            if let Ok(fitting) = Cli::try_parse_from(&more)
                && fitting.command.check_type().is_ok()
            {
                (line, cli) = (more, fitting);
            }
        }
        Ok(cli)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::Command;

    fn words(line: &str) -> Vec<String> {
        shlex::split(line).unwrap()
    }

    fn set(lines: &[&str]) -> Settings {
        let mut settings = Settings::default();
        lines.iter().for_each(|line| settings.set(&words(line)).unwrap());
        settings
    }

    fn levels(settings: &Settings, line: &str) -> String {
        match settings.parse(words(line)).unwrap().command {
            Command::Put(put) => format!("{put:?}"),
            Command::Get(get) => format!("{get:?}"),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn a_default_applies_unless_the_line_has_the_option() {
        let settings = set(&["w all", "r one", "timeout 9s"]);
        let put = levels(&settings, "put carts alice '3 apples'");
        assert!(put.contains("w: All") && put.contains("timeout: 9s") && put.contains("r: Default"), "{put}");
        assert!(levels(&settings, "put carts alice '3 apples' --if-absent").contains("r: One"));
        assert!(levels(&settings, "put carts alice x --w=2").contains("w: Count(2)"));
        assert!(levels(&settings, "-o json put carts alice x").contains("w: All"));
        let add = levels(&settings, "counters add views home -1");
        assert!(add.contains("w: All") && add.contains("by: -1"), "{add}");
        assert!(levels(&settings, "range readings d7").contains("r: One"));
        assert!(levels(&settings, "get carts alice").contains("r: One"));
        assert!(
            levels(&settings, "bucket set carts --r all").contains("All"),
            "a setting of the bucket, not a default"
        );
        assert!(levels(&settings, "get carts -- --r").contains("r: One"), "after -- it is a key");
    }

    #[test]
    fn a_default_quorum_is_skipped_for_a_strict_key() {
        let settings = set(&["w all", "r one", "timeout 9s"]);
        for line in [
            "get b k --type strict",
            "put b k v --type strict",
            "delete b k --type locks",
            "locks show k",
            "delete-range b g --type ordered-strict",
        ] {
            let parsed = levels(&settings, line);
            assert!(
                parsed.contains("timeout: 9s") && !parsed.contains("w: All") && !parsed.contains("r: One"),
                "{parsed}"
            );
        }
    }

    #[test]
    fn an_invalid_default_is_refused() {
        let refused = |line: &str| Settings::default().set(&words(line)).unwrap_err().message;
        assert_eq!(refused("q all"), "`q` cannot be set; you can set pr, pw, r, timeout, w");
        assert!(refused("w most").contains("`most` is not a quorum"));
        assert!(refused("w").contains("as in `set w all`"));
        assert!(Settings::default().parse(words("get carts")).is_err());
    }

    #[test]
    fn defaults_are_shown_as_they_are_set() {
        let mut settings = set(&["w all", "r one"]);
        assert_eq!(settings.to_string(), "set r one\nset w all\n");
        settings.unset("w").unwrap();
        settings.unset("r").unwrap();
        assert_eq!(settings.to_string(), "nothing is set; you can set pr, pw, r, timeout, w\n");
    }
}
