//! Adds mutants to a source file, each as a branch that runs while this mutant is on.
//!
//! At most one mutant is on at a time, so a mutated branch needs no further mutants nested inside. The text therefore
//! grows only linearly with the depth of expressions.

use std::cmp::Reverse;
use std::ops::Range;

use crate::find::{Change, Mutation};

/// The new text, and where each mutant is in it.
pub struct Rewritten {
    pub text: String,
    places: Vec<Place>,
}

struct Place {
    mutant: usize,
    changed: Range<usize>,
    whole: Range<usize>,
}

/// Rewrites a source file to contain the given mutations, each switched on by its number.
pub fn rewrite(source: &str, mutations: &[(usize, &Mutation)]) -> Rewritten {
    // Sort edits at the same position so that branches nest: ends come before beginnings, inner branches end first, and
    // outer branches begin first.
    let mut edits: Vec<_> = (mutations.iter().enumerate())
        .flat_map(|(index, (_, Mutation { range, .. }))| {
            let begin = (range.start, true, Reverse(range.end), index);
            let end = (range.end, false, Reverse(range.start), usize::MAX - index);
            [begin, end]
        })
        .collect();
    edits.sort_unstable();
    let mut text = String::with_capacity(source.len() * 2);
    let mut places: Vec<Place> =
        mutations.iter().map(|(mutant, _)| Place { mutant: *mutant, changed: 0..0, whole: 0..0 }).collect();
    let mut copied = 0;
    for (position, begins, _, index) in edits {
        text.push_str(&source[copied..position]);
        copied = position;
        let start = text.len();
        if begins {
            let (mutant, mutation) = mutations[index];
            text.push_str(&opening(mutant, &mutation.change));
            places[index].changed = start..text.len();
        } else {
            let index = usize::MAX - index;
            text.push_str(closing(&mutations[index].1.change));
            places[index].whole = places[index].changed.start..text.len();
        }
    }
    text.push_str(&source[copied..]);
    Rewritten { text, places }
}

fn opening(mutant: usize, change: &Change) -> String {
    let is_on = format!("::starling_core::mutants::is_on({mutant})");
    match change {
        Change::Expression(changed) => format!("(if {is_on} {{ {changed} }} else {{ "),
        Change::NoStatement => format!("if !{is_on} {{ "),
        Change::Return(value) => format!(" if {is_on} {{ return {value}; }}"),
    }
}

fn closing(change: &Change) -> &'static str {
    match change {
        Change::Expression(_) => " })",
        Change::NoStatement => " }",
        Change::Return(_) => "",
    }
}

impl Rewritten {
    /// The mutants that may have caused a compiler error: those whose changed code contains a position of the error. If there
    /// are none, the innermost mutant around the error.
    pub fn blame(&self, error: &[Range<usize>]) -> Vec<usize> {
        let is_in = |outer: &Range<usize>| error.iter().any(|e| outer.start <= e.start && e.end <= outer.end);
        let changed: Vec<usize> =
            self.places.iter().filter(|place| is_in(&place.changed)).map(|place| place.mutant).collect();
        if !changed.is_empty() {
            return changed;
        }
        let around = self.places.iter().filter(|place| is_in(&place.whole));
        around.min_by_key(|place| place.whole.len()).map(|place| place.mutant).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::find::mutations;

    fn rewritten(source: &str) -> Rewritten {
        let found = mutations(source).unwrap();
        rewrite(source, &found.iter().enumerate().collect::<Vec<_>>())
    }

    #[test]
    fn mutants_are_nested_like_the_expressions() {
        let text = rewritten("fn f() -> T { a && b < c }").text.replace("::starling_core::mutants::", "");
        let inner = "(if is_on(1) { (b) <= (c) } else { b < c })";
        assert_eq!(text, format!("fn f() -> T {{ (if is_on(0) {{ (a) || (b < c) }} else {{ a && {inner} }}) }}"));
    }

    #[test]
    fn the_result_is_rust() {
        let source =
            "fn f(a: u8) -> bool { if !a.b() { return x == 1 || y; } a.c(); a > 1 + 2 && z.iter().any(|w| !w) }";
        let Rewritten { text, places } = rewritten(source);
        syn::parse_file(&text).unwrap();
        assert_eq!(places.len(), 13);
        places.iter().for_each(|place| assert!(text[place.whole.clone()].contains(&format!("({})", place.mutant))));
    }

    #[test]
    fn an_error_is_blamed_on_the_changed_code_that_has_it() {
        let rewritten = rewritten("fn f() -> T { a && b < c }");
        let at = |text: &str| {
            let start = rewritten.text.find(text).unwrap();
            start..start + text.len()
        };
        assert_eq!(rewritten.blame(&[at("(b) <= (c)")]), [1]);
        assert_eq!(rewritten.blame(&[at("a && ")]), [0]);
        assert_eq!(rewritten.blame(&[at("fn f")]), [0; 0]);
    }
}
