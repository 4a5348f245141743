//! Latencies over percentiles, as SVG.
//!
//! Both axes are logarithmic. On the x axis this means that each step from p90 to p99 to p99.9 has the same width, so the
//! slowest operations are as visible as the others.

use std::f64::consts::LOG10_2;

use hdrhistogram::Histogram;
use maud::{Markup, html};

use crate::measurements::Measured;
use crate::workload::Operation;

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 420.0;
/// The edges of the plot.
const LEFT: f64 = 68.0;
const RIGHT: f64 = 730.0;
const TOP: f64 = 76.0;
const BOTTOM: f64 = 380.0;
/// Room for a name in the legend.
const LEGEND_WIDTH: f64 = 160.0;

const PERCENTILES: [(&str, f64); 5] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999), ("p99.99", 0.9999)];
/// The number of line segments in a curve.
const POINTS: u32 = 80;

/// Draws a line for each operation that succeeded at least once. The image is readable in light and dark mode.
pub fn latency_chart<K>(measured: &Measured<K>, title: &str) -> String {
    let all = measured.operations.iter().map(|(operation, measurement)| (*operation, &measurement.micros));
    let curves: Vec<_> = all.filter(|(_, micros)| !micros.is_empty()).collect();
    let axis = LatencyAxis::of(&curves);
    let chart = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) role="img" aria-label=(title) {
            style { (include_str!("chart.css")) }
            rect.background width=(WIDTH) height=(HEIGHT) {}
            text.title x=(LEFT) y="30" { (title) }
            (percentile_axis())
            (axis.draw())
            @for (index, (operation, micros)) in curves.iter().enumerate() {
                g class=(class(*operation)) {
                    (legend(LEFT + index as f64 * LEGEND_WIDTH, operation.name()))
                    (curve(axis, operation.name(), micros))
                }
            }
        }
    };
    chart.into_string()
}

fn class(operation: Operation) -> &'static str {
    match operation {
        // No workload has both gets and ranges, so they share a colour.
        Operation::Get | Operation::Range => "get",
        Operation::Put => "put",
        Operation::Insert => "insert",
        Operation::Modify => "modify",
    }
}

/// The latency axis in microseconds. It runs from one power of ten to another.
#[derive(Clone, Copy)]
struct LatencyAxis {
    lowest: u32,
    highest: u32,
}

impl LatencyAxis {
    fn of(curves: &[(Operation, &Histogram<u64>)]) -> LatencyAxis {
        let powers =
            |quantile| curves.iter().map(move |(_, micros)| micros.value_at_quantile(quantile).max(1).ilog10());
        LatencyAxis { lowest: powers(0.5).min().unwrap_or(0), highest: powers(0.9999).max().unwrap_or(0) + 1 }
    }

    fn y(self, micros: u64) -> f64 {
        let above_lowest = (micros.max(1) as f64).log10() - f64::from(self.lowest);
        BOTTOM - above_lowest / f64::from(self.highest - self.lowest) * (BOTTOM - TOP)
    }

    fn draw(self) -> Markup {
        html! {
            @for micros in (self.lowest..=self.highest).map(|power| 10_u64.pow(power)) {
                line.grid x1=(LEFT) x2=(RIGHT) y1=(self.y(micros)) y2=(self.y(micros)) {}
                text x=(LEFT - 8.0) y=(self.y(micros) + 4.0) text-anchor="end" { (latency(micros)) }
            }
        }
    }
}

fn percentile_axis() -> Markup {
    html! {
        @for (name, quantile) in PERCENTILES {
            line.grid x1=(x(quantile)) x2=(x(quantile)) y1=(TOP) y2=(BOTTOM) {}
            text x=(x(quantile)) y=(BOTTOM + 20.0) text-anchor="middle" { (name) }
        }
    }
}

/// The axis begins at p50 and ends at p99.99.
fn x(quantile: f64) -> f64 {
    let slower = -(1.0 - quantile).log10();
    LEFT + (slower - LOG10_2) / (4.0 - LOG10_2) * (RIGHT - LEFT)
}

fn legend(left: f64, name: &str) -> Markup {
    html! {
        line.curve x1=(left) x2=(left + 20.0) y1="52" y2="52" {}
        text x=(left + 26.0) y="56" { (name) }
    }
}

/// Draws the line, and a dot with the exact latency at each percentile of the axis.
fn curve(axis: LatencyAxis, name: &str, micros: &Histogram<u64>) -> Markup {
    let point = |number: u32| {
        let slower = LOG10_2 + (4.0 - LOG10_2) * f64::from(number) / f64::from(POINTS);
        let quantile = 1.0 - 10_f64.powf(-slower);
        format!("{:.1},{:.1}", x(quantile), axis.y(micros.value_at_quantile(quantile)))
    };
    let points: Vec<String> = (0..=POINTS).map(point).collect();
    html! {
        polyline.curve points=(points.join(" ")) {}
        @for (percentile, quantile) in PERCENTILES {
            @let at = micros.value_at_quantile(quantile);
            circle cx=(x(quantile)) cy=(axis.y(at)) r="3.5" { title { (name) " " (percentile) ": " (latency(at)) } }
        }
    }
}

fn latency(micros: u64) -> String {
    let (value, unit) = match micros {
        0..1_000 => (micros as f64, "µs"),
        1_000..1_000_000 => (micros as f64 / 1e3, "ms"),
        1_000_000.. => (micros as f64 / 1e6, "s"),
    };
    format!("{} {unit}", (value * 100.0).round() / 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measurements::tests::measured;

    #[test]
    fn each_operation_has_a_line() {
        let chart = latency_chart(&measured(&[(Operation::Get, 150), (Operation::Put, 1_500)]), "three nodes");
        assert_eq!(chart.matches("<polyline").count(), 2);
        assert!(chart.contains("get p50: 150 µs") && chart.contains("put p99: 1.5 ms"), "{chart}");
    }

    #[test]
    fn an_operation_that_never_succeeded_has_no_line() {
        assert_eq!(latency_chart(&measured(&[(Operation::Get, 150)]), "").matches("<polyline").count(), 1);
        assert_eq!(latency_chart(&measured(&[]), "").matches("<polyline").count(), 0);
    }

    #[test]
    fn the_title_is_escaped() {
        let chart = latency_chart(&measured(&[]), "w < n & \"r\" < n");
        assert!(chart.contains(">w &lt; n &amp; &quot;r&quot; &lt; n</text>"));
        assert!(!chart.contains("w < n"));
    }
}
