//! The results as text: a line for each run, numbers, and Markdown tables.

use crate::measure::{Case, Run};

pub fn line(run: &Run) -> String {
    let Run { case: Case { operation, clients, .. }, per_second, p50_micros, p99_micros, cpu_micros, errors, .. } = run;
    let (system, operation, errors) = (run.system.text(), operation.name(), errors_text(*errors));
    format!(
        "{operation} {clients:>3} clients  {system:<8} {:>9}/s  p50 {:>7} µs  p99 {:>7} µs  CPU {:>6} µs{errors}",
        number(*per_second),
        number(*p50_micros),
        number(*p99_micros),
        number(*cpu_micros)
    )
}

fn errors_text(errors: u64) -> String {
    if errors == 0 { String::new() } else { format!("  {errors} errors") }
}

pub fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_unstable_by(f64::total_cmp);
    let last = values.len().checked_sub(1)?;
    Some((values[last / 2] + values[last.div_ceil(2)]) / 2.0)
}

/// Formats a number with at least three significant digits.
pub fn number(value: f64) -> String {
    if value.is_infinite() {
        "∞".to_owned()
    } else if value < 10.0 {
        format!("{value:.2}")
    } else if value < 100.0 {
        format!("{value:.1}")
    } else {
        grouped(value.round() as u64)
    }
}

/// Formats a ratio. The text is empty if there was nothing to compare with.
pub fn ratio(value: impl Into<Option<f64>>) -> String {
    match value.into().filter(|value| !value.is_nan()) {
        Some(value) if value < 1.0 => format!("{value:.3}"),
        Some(value) => number(value),
        None => String::new(),
    }
}

/// Formats a whole number with commas between the thousands.
pub fn grouped(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1000), number % 1000) }
}

/// The first row has the titles. Columns are aligned, so that the table is readable in a terminal too.
pub fn markdown(rows: &[Vec<String>]) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0).max(3);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let line = |cells: &[String]| {
        let cells = cells.iter().zip(&widths).map(|(cell, width)| format!(" {cell:<width$} |"));
        format!("|{}\n", cells.collect::<String>())
    };
    let mut lines: Vec<String> = rows.iter().map(|row| line(row)).collect();
    let rule: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
    lines.insert(1, line(&rule));
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_number_of_values_is_between_the_middle_ones() {
        assert_eq!(median([4.0, 1.0, 2.0, 9.0].into_iter()), Some(3.0));
        assert_eq!(median([].into_iter()), None);
    }

    #[test]
    fn numbers_keep_three_digits() {
        assert_eq!([0.5, 12.34, 999.6, 1_234_567.0].map(number), ["0.50", "12.3", "1,000", "1,234,567"]);
    }
}
