//! Splits a statement into tokens, and drops whitespace and comments.

use super::{Mistake, Place};

const PAIRS: [&str; 6] = ["<<", ">>", "<=", ">=", "<>", "!="];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A keyword, or a name without quotes.
    Word,
    /// A name in double quotes.
    Name,
    /// A string in single quotes.
    Text,
    Number,
    Symbol,
    End,
}

#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
    pub place: Place,
}

/// The last token is [`Kind::End`].
pub(super) fn tokens(mut rest: &str) -> Result<Vec<Token<'_>>, Mistake> {
    let mut all = Vec::new();
    let mut place = Place::START;
    while let Some(first) = rest.chars().next() {
        let (kind, length) = next_piece(first, rest).map_err(|problem| place.malformed(problem))?;
        let (text, after) = rest.split_at(length);
        all.extend(kind.map(|kind| Token { kind, text, place }));
        place = place.after(text);
        rest = after;
    }
    all.push(Token { kind: Kind::End, text: "", place });
    Ok(all)
}

impl Token<'_> {
    /// Whether this is the keyword or symbol. Keywords ignore case.
    pub fn is(&self, expected: &str) -> bool {
        self.text.eq_ignore_ascii_case(expected)
    }

    /// The text without its quotes. Within them, a doubled quote stands for one.
    pub fn unquoted(&self) -> String {
        match self.kind {
            Kind::Name => self.text[1..self.text.len() - 1].replace("\"\"", "\""),
            Kind::Text => self.text[1..self.text.len() - 1].replace("''", "'"),
            Kind::Word | Kind::Number | Kind::Symbol | Kind::End => self.text.to_owned(),
        }
    }
}

/// The kind and the bytes of the piece that begins the text. Whitespace and comments have no kind.
fn next_piece(first: char, text: &str) -> Result<(Option<Kind>, usize), &'static str> {
    Ok(match first {
        _ if first.is_whitespace() => (None, first.len_utf8()),
        '-' if text.starts_with("--") => (None, text.find('\n').unwrap_or(text.len())),
        '/' if text.starts_with("/*") => (None, text[2..].find("*/").ok_or("this comment has no end")? + 4),
        '"' => (Some(Kind::Name), quoted_length(text, '"').ok_or("this name has no closing quote")?),
        '\'' => (Some(Kind::Text), quoted_length(text, '\'').ok_or("this string has no closing quote")?),
        _ if first.is_alphabetic() || matches!(first, '_' | '$') => {
            (Some(Kind::Word), length_of(text, |next| next.is_alphanumeric() || matches!(next, '_' | '$')))
        }
        _ if digits(text.strip_prefix('.').unwrap_or(text)) > 0 => (Some(Kind::Number), number_length(text)),
        _ if PAIRS.iter().any(|pair| text.starts_with(pair)) => (Some(Kind::Symbol), 2),
        _ => (Some(Kind::Symbol), first.len_utf8()),
    })
}

fn quoted_length(text: &str, quote: char) -> Option<usize> {
    let mut length = 0;
    while text[length..].starts_with(quote) {
        length += text[length + 1..].find(quote)? + 2;
    }
    Some(length)
}

fn number_length(text: &str) -> usize {
    let mut length = digits(text);
    if text[length..].starts_with('.') {
        length += 1 + digits(&text[length + 1..]);
    }
    let Some(exponent) = text[length..].strip_prefix(['e', 'E']) else { return length };
    let unsigned = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
    match digits(unsigned) {
        0 => length,
        count => text.len() - unsigned.len() + count,
    }
}

fn digits(text: &str) -> usize {
    length_of(text, |character| character.is_ascii_digit())
}

fn length_of(text: &str, belongs: impl Fn(char) -> bool) -> usize {
    text.len() - text.trim_start_matches(belongs).len()
}
