//! The settings `oidc_user_map` and `oidc_role_map`: rules `FROM -> TO` that map an issuer's names to Starling's names.
//!
//! A `*` on the left matches any text, and the `*` at the same position on the right repeats that text. Several
//! subjects can map to one user only by a rule without `*` on the right. A name that is built with `*` must be
//! unambiguous: only one rule and one subject may produce it.

use std::fmt;

use starling_core::name::{RoleName, UserName};

const MAX_RULES: usize = 1000;

#[derive(Debug, Clone)]
pub struct NameMap(Vec<Rule>);

/// Why the rules give a subject no user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnmappedSubject {
    #[error("no rule of the node's oidc_user_map matches it")]
    NoRule,
    #[error("the node's oidc_user_map could give another subject the same name, so it needs a rule of its own")]
    Ambiguous,
}

#[derive(Debug, Clone)]
struct Rule {
    from: Pattern,
    to: Pattern,
}

/// The texts before, between and after the wildcards. The list is never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Pattern(Vec<String>);

impl NameMap {
    /// # Errors
    /// What is wrong with the first wrong rule.
    pub fn of_users(text: &str) -> Result<NameMap, String> {
        let rules = rules(text)?;
        for (index, rule) in rules.iter().enumerate() {
            let user = rule.to.example().parse::<UserName>().map_err(|error| format!("in `{rule}`: {error}"))?;
            if user.is_root() && rule.to.is_literal() {
                return Err(format!("in `{rule}`: root logs in only with its certificate"));
            }
            if let Some(twin) = rules[..index].iter().find(|other| other.to == rule.to && !rule.to.is_literal()) {
                return Err(format!(
                    "`{twin}` and `{rule}` give different subjects the same user: add a prefix to each"
                ));
            }
        }
        Ok(NameMap(rules))
    }

    /// # Errors
    /// What is wrong with the first wrong rule.
    pub fn of_roles(text: &str) -> Result<NameMap, String> {
        let rules = rules(text)?;
        for rule in &rules {
            rule.to.example().parse::<RoleName>().map_err(|error| format!("in `{rule}`: {error}"))?;
        }
        Ok(NameMap(rules))
    }

    /// Applies the first rule that matches. The result may not be a valid user name.
    ///
    /// # Errors
    /// [`UnmappedSubject`]
    pub fn user_of(&self, subject: &str) -> Result<String, UnmappedSubject> {
        let (rule, parts) = self.matching(subject).next().ok_or(UnmappedSubject::NoRule)?;
        let name = rule.to.fill(&parts);
        // If several rules can produce a name, the name belongs to the rule with the most literal text on its right
        // side.
        let is_rival = |other: &Rule| {
            !std::ptr::eq(other, rule)
                && other.to.fixed_bytes() >= rule.to.fixed_bytes()
                && other.to.capture(&name).is_some()
        };
        let is_unique = || rule.to.splits_only_into(&name, &parts) && !self.0.iter().any(is_rival);
        if rule.to.is_literal() || is_unique() { Ok(name) } else { Err(UnmappedSubject::Ambiguous) }
    }

    /// Applies all rules that match. A wildcard never produces the role `admin`, because anybody who can create a group
    /// or a namespace at the issuer could name it `admin`.
    ///
    /// # Errors
    /// Returns why no role results.
    pub fn roles_of(&self, role: &str) -> Result<Vec<RoleName>, &'static str> {
        let (mut roles, mut reason) = (Vec::new(), "no rule of oidc_role_map matches it");
        for (rule, parts) in self.matching(role) {
            match rule.to.fill(&parts).parse::<RoleName>() {
                Ok(role) if role.as_str() == "admin" && !rule.to.is_literal() => {
                    reason = "only a rule of oidc_role_map that ends with `-> admin` gives admin";
                }
                Ok(role) => roles.push(role),
                Err(_) => reason = "oidc_role_map makes no valid name of it",
            }
        }
        if roles.is_empty() { Err(reason) } else { Ok(roles) }
    }

    /// The rules that match, each with what its wildcards stand for.
    fn matching<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a Rule, Vec<&'a str>)> {
        self.0.iter().filter_map(move |rule| Some((rule, rule.from.capture(name)?)))
    }
}

/// A rule ends at the first comma after its arrow. So its left side may contain commas, as the names of LDAP do.
fn rules(text: &str) -> Result<Vec<Rule>, String> {
    let (mut rules, mut rest) = (Vec::new(), text.trim());
    while !rest.is_empty() {
        let (from, after) = rest.split_once("->").ok_or_else(|| format!("`{rest}` is not a rule `FROM -> TO`"))?;
        let (to, after) = after.split_once(',').unwrap_or((after, ""));
        rules.push(Rule::new(from.trim(), to.trim())?);
        rest = after.trim();
    }
    if (1..=MAX_RULES).contains(&rules.len()) { Ok(rules) } else { Err(format!("needs 1 to {MAX_RULES} rules")) }
}

impl Rule {
    fn new(from: &str, to: &str) -> Result<Rule, String> {
        let rule = Rule { from: Pattern::new(from), to: Pattern::new(to) };
        if from.is_empty() || to.is_empty() {
            Err(format!("`{rule}` needs a name on each side"))
        } else if from.contains("**") || to.contains("**") {
            Err(format!("`{rule}` needs some text between two `*`"))
        } else if !rule.to.is_literal() && rule.to.0.len() != rule.from.0.len() {
            Err(format!("`{rule}` needs as many `*` on the right as on the left, or none on the right"))
        } else {
            Ok(rule)
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} -> {}", self.from.0.join("*"), self.to.0.join("*"))
    }
}

impl Pattern {
    fn new(text: &str) -> Pattern {
        Pattern(text.split('*').map(str::to_owned).collect())
    }

    fn is_literal(&self) -> bool {
        self.0.len() == 1
    }

    fn fixed_bytes(&self) -> usize {
        self.0.iter().map(String::len).sum()
    }

    /// A name that matches.
    fn example(&self) -> String {
        self.0.join("x")
    }

    /// The texts between two wildcards.
    fn separators(&self) -> &[String] {
        self.0.get(1..self.0.len() - 1).unwrap_or_default()
    }

    /// The text that each wildcard matches. Earlier wildcards match as little as possible.
    fn capture<'a>(&self, name: &'a str) -> Option<Vec<&'a str>> {
        let [first, .., last] = &self.0[..] else { return (self.0[0] == name).then(Vec::new) };
        let (mut parts, mut rest) = (Vec::new(), name.strip_prefix(first.as_str())?.strip_suffix(last.as_str())?);
        for separator in self.separators() {
            let (part, after) = rest.split_once(separator.as_str())?;
            parts.push(part);
            rest = after;
        }
        parts.push(rest);
        Some(parts)
    }

    fn fill(&self, parts: &[&str]) -> String {
        let filled = self.0[1..].iter().zip(parts).flat_map(|(text, part)| [*part, text.as_str()]);
        std::iter::once(self.0[0].as_str()).chain(filled).collect()
    }

    /// Whether `parts` are the only wildcard values that produce this name. For example, `*-*` makes `a-b-c` from `a`
    /// and `b-c`, and also from `a-b` and `c`, so both pairs are refused.
    fn splits_only_into(&self, name: &str, parts: &[&str]) -> bool {
        let has_separator = |part: &&str| self.separators().iter().any(|separator| part.contains(separator.as_str()));
        !name.is_empty() && self.capture(name).as_deref() == Some(parts) && !parts.iter().any(has_separator)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::UnmappedSubject::{Ambiguous, NoRule};
    use super::*;

    #[test]
    fn the_first_matching_rule_names_the_user() {
        let rules = "sa:ops:backup.v2 -> backup, sa:*:* -> *.*, repo:acme/* -> ci, CN=Bob,O=Shop -> bob, * -> *";
        let map = NameMap::of_users(rules).unwrap();
        for (subject, user) in [
            ("sa:shop:cart", Ok("shop.cart")),
            ("sa:ops:backup.v2", Ok("backup")),
            ("repo:acme/shop:ref:main", Ok("ci")),
            ("CN=Bob,O=Shop", Ok("bob")),
            ("alice", Ok("alice")),
            ("bob", Err(Ambiguous)),
            ("shop.cart", Err(Ambiguous)),
            ("sa:shop:cart.v2", Err(Ambiguous)),
            ("sa:shop.cart:v2", Err(Ambiguous)),
        ] {
            assert_eq!(map.user_of(subject), user.map(str::to_owned), "{subject}");
        }
        assert_eq!(NameMap::of_users("a:* -> *").unwrap().user_of("b:alice"), Err(NoRule));
    }

    #[test]
    fn no_two_rules_with_wildcards_give_two_subjects_one_user() {
        let longer = |texts: &Vec<String>| {
            Some(texts.iter().flat_map(|text| ['a', '-', ':'].map(|letter| format!("{text}{letter}"))).collect())
        };
        let subjects: Vec<String> =
            std::iter::successors(Some(vec![String::new()]), longer).take(7).flatten().collect();
        let rules =
            ["* -> *", "a:* -> a-*", "*:* -> *-*", "*:* -> *aa*", "*: -> *a", ":* -> a*", ": -> a", "-*- -> *-"];
        let pairs =
            rules.iter().flat_map(|one| rules.iter().filter(move |other| *other != one).map(move |other| (one, other)));
        for (one, other) in pairs {
            let (map, mut owners) = (NameMap::of_users(&format!("{one}, {other}")).unwrap(), HashMap::new());
            for subject in &subjects {
                let earlier = map.user_of(subject).ok().and_then(|user| owners.insert(user, subject));
                assert_eq!(earlier, None, "{subject} by {one}, {other}");
            }
            assert!(!owners.is_empty(), "{one}, {other}");
        }
    }

    #[test]
    fn all_matching_rules_give_roles_but_no_wildcard_gives_admin() {
        let map = NameMap::of_roles("Shop.Write -> writer, Shop.* -> reader, /* -> *, org:ops -> admin").unwrap();
        let roles = |role| map.roles_of(role).map(|roles| roles.into_iter().map(String::from).collect::<Vec<_>>());
        assert_eq!(roles("Shop.Write").unwrap(), ["writer", "reader"]);
        assert_eq!(roles("/cart-reader").unwrap(), ["cart-reader"]);
        assert_eq!(roles("org:ops").unwrap(), ["admin"]);
        for (role, reason) in [("/admin", "-> admin"), ("admin", "no rule"), ("/a/b", "no valid name")] {
            assert!(roles(role).unwrap_err().contains(reason), "{role}");
        }
    }

    #[test]
    fn a_wrong_rule_is_explained() {
        for (rules, mistake) in [
            ("a=b", "FROM -> TO"),
            (" ", "needs 1 to"),
            ("a -> b c -> d", "a user's name has"),
            (" -> b", "each side"),
            ("a** -> b", "between two"),
            ("sa:*:* -> *", "as many"),
            ("boss -> root", "only with its certificate"),
            ("a:* -> *, b:* -> *", "the same user"),
        ] {
            assert!(NameMap::of_users(rules).unwrap_err().contains(mistake), "{rules}");
        }
        assert!(NameMap::of_roles("a -> Writer").unwrap_err().contains("not a valid name"));
    }
}
