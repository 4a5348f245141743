//! Finds misplaced quotes in a CSV file.
//!
//! The CSV reader accepts any text. But a quote after a space, or text after a closing quote, means that a value does
//! not end where it was meant to end. Examples are `1, "Li, Bo"`, `"5\" pipe"`, and a missing quote that adds the next
//! row to a value.

use std::collections::VecDeque;

use crate::lines::LineCounter;

pub const SPACED_QUOTE: &str = "there is a space between a separator and a quote";
pub const TEXT_AFTER_QUOTE: &str = "text follows a closing quote: a quote in a value has to be doubled";

/// Tracks the quotes in the text of a CSV file. The CSV reader reads ahead, so the result of each row is kept until it
/// is taken.
pub struct Quotes {
    separator: u8,
    place: Place,
    position: u64,
    lines: LineCounter,
    is_in_row: bool,
    rows: VecDeque<FoundRow>,
}

/// The position of a row, and its first mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundRow {
    /// Its first byte.
    position: u64,
    /// Its first line.
    pub line: u64,
    /// What is wrong with the first misplaced quote.
    pub misplaced: Option<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Before the first byte of a value.
    Start,
    /// After spaces at the start of a value.
    Spaces,
    Unquoted,
    Quoted,
    /// After a quote in a quoted value: the value ends here, or the quote is doubled.
    AfterQuote,
    SpacesAfterQuote,
}

impl Place {
    pub fn after(self, byte: u8, is_value_end: bool) -> Place {
        match (self, byte) {
            (Place::Quoted, b'"') => Place::AfterQuote,
            (Place::Quoted, _) | (Place::AfterQuote, b'"') => Place::Quoted,
            _ if is_value_end => Place::Start,
            (Place::Start, b'"') => Place::Quoted,
            (Place::Start | Place::Spaces, b' ') => Place::Spaces,
            (Place::AfterQuote | Place::SpacesAfterQuote, b' ') => Place::SpacesAfterQuote,
            // The CSV reader takes the rest of the value as it is.
            _ => Place::Unquoted,
        }
    }
}

impl Quotes {
    pub fn new(separator: u8) -> Quotes {
        Quotes {
            separator,
            place: Place::Start,
            position: 0,
            lines: LineCounter::default(),
            is_in_row: false,
            rows: VecDeque::new(),
        }
    }

    pub fn read(&mut self, text: &[u8]) {
        for byte in text {
            self.step(*byte);
            self.lines.step(*byte);
            self.position += 1;
        }
    }

    /// The rows that begin before this byte, merged into one. None if they were taken already.
    pub fn take_until(&mut self, end: u64) -> Option<FoundRow> {
        let mut taken: Option<FoundRow> = None;
        while let Some(row) = self.rows.pop_front_if(|row| row.position < end) {
            let first = taken.get_or_insert(row);
            first.misplaced = first.misplaced.or(row.misplaced);
        }
        taken
    }

    /// The first line of the next row.
    pub fn next_line(&self) -> u64 {
        self.rows.front().map_or(self.lines.line, |row| row.line)
    }

    fn step(&mut self, byte: u8) {
        let is_row_end = matches!(byte, b'\r' | b'\n');
        let is_value_end = is_row_end || byte == self.separator;
        if !self.is_in_row && !is_row_end {
            self.is_in_row = true;
            self.rows.push_back(FoundRow { position: self.position, line: self.lines.line, misplaced: None });
        }
        let misplaced = match (self.place, byte) {
            (Place::Spaces, b'"') => Some(SPACED_QUOTE),
            (Place::SpacesAfterQuote, _) if is_value_end => Some(SPACED_QUOTE),
            (Place::AfterQuote, b'"' | b' ') | (Place::SpacesAfterQuote, b' ') => None,
            (Place::AfterQuote | Place::SpacesAfterQuote, _) if !is_value_end => Some(TEXT_AFTER_QUOTE),
            _ => None,
        };
        if let Some(row) = self.rows.back_mut() {
            row.misplaced = row.misplaced.or(misplaced);
        }
        self.place = self.place.after(byte, is_value_end);
        self.is_in_row &= !is_row_end || self.place != Place::Start;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(text: &str) -> Option<&'static str> {
        let mut quotes = Quotes::new(b',');
        quotes.read(text.as_bytes());
        quotes.take_until(text.len() as u64).unwrap().misplaced
    }

    #[test]
    fn quotes_may_surround_a_value_and_be_a_part_of_it() {
        for text in ["\"a\",\"b \"\"c\"\"\",\"\"\r\n", "5\" pipe, 6\"\n", "\" \"\"a\"\" b\"\n", "\"a\nb,\"\n", "a, ,b"]
        {
            assert_eq!(first(text), None, "{text}");
        }
    }

    #[test]
    fn misplaced_quotes_are_found() {
        for text in ["1, \"Li, Bo\"\n", "\"1\" ,2\n", "1,\"2\" \r\n"] {
            assert_eq!(first(text), Some(SPACED_QUOTE), "{text}");
        }
        for text in ["\"5\\\" pipe\"\n", "\"a\"b\n", "1,\"open\n2,\"b\"\n"] {
            assert_eq!(first(text), Some(TEXT_AFTER_QUOTE), "{text}");
        }
    }

    #[test]
    fn each_row_has_its_own_result() {
        let mut quotes = Quotes::new(b';');
        quotes.read(b"a; \"b\"; \"c\"\na;b\n\n\"a\r\n\"b\n");
        let rows = [12, 16, 24].map(|end| quotes.take_until(end).map(|row| (row.line, row.misplaced)));
        assert_eq!(rows, [Some((1, Some(SPACED_QUOTE))), Some((2, None)), Some((4, Some(TEXT_AFTER_QUOTE)))]);
        assert_eq!((quotes.take_until(24), quotes.next_line()), (None, 6));
    }
}
