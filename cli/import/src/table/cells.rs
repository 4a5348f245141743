//! Recognises the changes that spreadsheets and editors make to the values of a CSV file.

/// A space, or an invisible character, such as a byte-order mark from joined files, or the DOS end-of-file mark.
pub fn is_blank(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\u{feff}' | '\u{200b}' | '\u{1a}')
}

pub fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// Whether this is a number, or a date or a time in digits.
pub fn is_numeric(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_digit()) && text.chars().all(|c| c.is_ascii_digit() || "+-.,:/".contains(c))
}

/// The text that a spreadsheet shows. Programs write `="007"` so that the spreadsheet keeps the value as text.
pub fn shown(cell: &str) -> &str {
    let text = cell.strip_prefix("=\"").and_then(|text| text.strip_suffix('"'));
    text.filter(|text| !text.contains('"')).unwrap_or(cell)
}

/// The key in a cell. The error never contains the data.
pub fn key(cell: &str, column: &str) -> Result<String, String> {
    const ERRORS: [&str; 7] = ["#N/A", "#REF!", "#VALUE!", "#NAME?", "#DIV/0!", "#NUM!", "#NULL!"];
    let key = trim(shown(trim(cell)));
    if key.is_empty() {
        return Err(format!("the column `{column}`, which has the key, is empty here"));
    }
    if ERRORS.contains(&key) {
        return Err("the key is an error of a spreadsheet".to_owned());
    }
    if is_shortened(key) {
        return Err(
            "a spreadsheet has shortened the number that is the key: format its column as text first".to_owned()
        );
    }
    Ok(key.to_owned())
}

/// Whether this is a usual name for a row of sums.
pub fn is_total(key: &str) -> bool {
    const NAMES: [&str; 14] = [
        "total",
        "totals",
        "grand total",
        "subtotal",
        "sum",
        "summe",
        "gesamt",
        "gesamtsumme",
        "somme",
        "suma",
        "totale",
        "totaal",
        "итого",
        "合計",
    ];
    NAMES.contains(&key.trim_end_matches(':').to_lowercase().as_str())
}

/// Whether a key looks like `1.23457E+12` or `1,23457E+12`. This notation turns different long numbers into the same
/// key.
pub fn is_shortened(key: &str) -> bool {
    let Some((number, exponent)) = key.split_once("E+") else { return false };
    let mut digits = number.chars();
    let is_digit = |character: char| character.is_ascii_digit();
    digits.next().is_some_and(is_digit)
        && matches!(digits.next(), None | Some('.' | ','))
        && digits.all(is_digit)
        && exponent.len() >= 2
        && exponent.chars().all(is_digit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_what_the_cell_shows() {
        for cell in ["007", " 007 ", "=\"007\"", "\u{feff}007", "\u{a0}007"] {
            assert_eq!(key(cell, "id").unwrap(), "007", "{cell:?}");
        }
        for text in ["=\"a\"&\"b\"", "=", "=\"", "a\"b\"", "12E5", "E+05", "1E+5x", "12.5E+07", "#1"] {
            assert_eq!(key(text, "id").unwrap(), text);
        }
    }

    #[test]
    fn numbers_and_dates_are_numeric() {
        for text in ["7", "-1.5", "1,234.50", "2024-01-05", "5/1/24", "12:30"] {
            assert!(is_numeric(text), "{text}");
        }
        for text in ["", "-", "a1", "Q1 2024", "nan", "1e5"] {
            assert!(!is_numeric(text), "{text}");
        }
    }

    #[test]
    fn a_key_that_a_spreadsheet_has_lost_is_an_error() {
        for (cell, reason) in [
            ("1.23457E+12", "shortened"),
            ("4,9E+11", "shortened"),
            ("1E+15", "shortened"),
            ("#N/A", "error"),
            (" ", "`id`"),
        ] {
            assert!(key(cell, "id").unwrap_err().contains(reason), "{cell}");
        }
    }
}
