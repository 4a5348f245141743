//! The charts of the page, as SVG. Each chart paints its own background, so it is legible on a light or a dark page.

use maud::{Markup, html};
use starling_load::Operation;

use crate::report::{grouped, number};

/// The style of the charts of `starling bench`. It has a colour for each operation, and a dark variant.
const STYLE: &str = include_str!("../../load/src/chart.css");

const WIDTH: f64 = 760.0;
/// The edges of the plot. The value of the longest bar stands to the right of it.
const TOP: f64 = 52.0;
const RIGHT: f64 = 690.0;
const BARS_LEFT: f64 = 240.0;
const TIMELINE_LEFT: f64 = 76.0;
const TIMELINE_BOTTOM: f64 = 252.0;
const ROW_HEIGHT: f64 = 26.0;

pub struct Chart {
    pub title: &'static str,
    pub svg: String,
}

pub struct Bar {
    pub label: String,
    /// Selects the colour.
    pub operation: Operation,
    pub value: f64,
}

/// Horizontal bars on a linear scale from zero, each with its value. An infinite bar has the full length.
pub fn bars(title: &'static str, bars: &[Bar]) -> Chart {
    let longest = bars.iter().map(|bar| bar.value).filter(|value| value.is_finite()).fold(f64::MIN_POSITIVE, f64::max);
    let top = |row: usize| TOP + row as f64 * ROW_HEIGHT;
    let length = |bar: &Bar| (bar.value.min(longest) / longest * (RIGHT - BARS_LEFT)).ceil();
    let plot = html! {
        @for (row, bar) in bars.iter().enumerate() {
            text x=(BARS_LEFT - 8.0) y=(top(row) + 14.0) text-anchor="end" { (bar.label) }
            rect class=(bar.operation.name()) fill="currentColor"
                x=(BARS_LEFT) y=(top(row)) width=(length(bar)) height="18" {}
            text x=(BARS_LEFT + length(bar) + 6.0) y=(top(row) + 14.0) { (number(bar.value)) }
        }
    };
    frame(title, top(bars.len()) + 12.0, plot)
}

/// A line through the rate of puts in each second. Both axes start at zero.
pub fn timeline(title: &'static str, rates: &[f64]) -> Chart {
    let highest = rates.iter().copied().fold(1.0, f64::max).ceil() as u64;
    let (step, seconds) = (tick_step(highest), rates.len().max(1) as u64);
    let ceiling = highest.next_multiple_of(step);
    let x = |second: u64| TIMELINE_LEFT + second as f64 / seconds as f64 * (RIGHT - TIMELINE_LEFT);
    let y = |rate: f64| TIMELINE_BOTTOM - rate / ceiling as f64 * (TIMELINE_BOTTOM - TOP);
    let points: Vec<String> =
        (1..).zip(rates).map(|(second, rate)| format!("{:.1},{:.1}", x(second), y(*rate))).collect();
    let plot = html! {
        @for rate in (0..=ceiling).step_by(step as usize) {
            line.grid x1=(TIMELINE_LEFT) x2=(RIGHT) y1=(y(rate as f64)) y2=(y(rate as f64)) {}
            text x=(TIMELINE_LEFT - 8.0) y=(y(rate as f64) + 4.0) text-anchor="end" { (grouped(rate)) }
        }
        @for second in (0..=seconds).step_by(tick_step(seconds) as usize) {
            text x=(x(second)) y=(TIMELINE_BOTTOM + 22.0) text-anchor="middle" { (second) " s" }
        }
        polyline class="curve put" points=(points.join(" ")) {}
    };
    frame(title, TIMELINE_BOTTOM + 38.0, plot)
}

/// A round distance between the labels of an axis, which gives at most ten intervals.
fn tick_step(highest: u64) -> u64 {
    let power = 10_u64.pow(highest.ilog10());
    if highest > 2 * power { power } else { power.div_ceil(5) }
}

fn frame(title: &'static str, height: f64, plot: Markup) -> Chart {
    let image = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox=(format!("0 0 {WIDTH} {height}")) role="img" aria-label=(title) {
            style { (STYLE) }
            rect.background width=(WIDTH) height=(height) {}
            text.title x="20" y="30" { (title) }
            (plot)
        }
    };
    Chart { title, svg: image.into_string() + "\n" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_of_a_bar_is_proportional_to_its_value() {
        let bar = |value: f64| Bar { label: "a < b".to_owned(), operation: Operation::Get, value };
        let svg = bars("", &[2000.0, 1000.0, f64::INFINITY].map(bar)).svg;
        for part in [r#"width="450""#, r#"width="225""#, ">2,000<", ">∞<", "a &lt; b"] {
            assert!(svg.contains(part), "{part} is not in {svg}");
        }
    }

    #[test]
    fn a_stall_touches_the_bottom_of_the_timeline() {
        let svg = timeline("", &[4000.0, 0.0]).svg;
        assert!(svg.contains(r#"points="383.0,52.0 690.0,252.0""#), "{svg}");
        assert!(!timeline("", &[0.0]).svg.contains("NaN"));
    }
}
