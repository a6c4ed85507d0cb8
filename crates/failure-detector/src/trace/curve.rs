//! Plots each detector's false positives against its detection time.

use std::fmt::Write as _;
use std::time::Duration;

use quorate_core::svg::Svg;

use super::{Score, Trace};
use crate::method::Method;

/// A detector's trade-off between detection time and false positives on one trace.
#[derive(Clone, PartialEq, Debug)]
pub struct Curve {
    /// The algorithm.
    pub method: Method,
    /// One score per threshold, in increasing order of threshold.
    pub scores: Vec<Score>,
}

/// Computes each built-in detector's curve at `points` logarithmically spaced thresholds.
pub fn curves(trace: &Trace, points: usize) -> Vec<Curve> {
    let curve = |method: Method| {
        let (low, high) = method.levels(trace.interval());
        let level =
            |at: usize| low * libm::pow(high / low, at as f64 / points.saturating_sub(1).max(1) as f64);
        Curve { method, scores: (0..points).map(|at| trace.replay(method, level(at))).collect() }
    };
    Method::ALL.map(curve).into()
}

/// One chart for [`svg`]: the curves of a trace, with a title.
#[derive(Clone, PartialEq, Debug)]
pub struct Panel {
    /// The title.
    pub name: String,
    /// The interval of the heartbeats, which sets the scale: detection times of 0.8 to 200 intervals are
    /// shown.
    pub interval: Duration,
    /// The curves.
    pub curves: Vec<Curve>,
}

impl Panel {
    /// Computes the chart for `trace`, with `points` thresholds per curve.
    pub fn new(name: impl Into<String>, trace: &Trace, points: usize) -> Self {
        Self { name: name.into(), interval: trace.interval(), curves: curves(trace, points) }
    }

    /// The distance of a detection time from the left edge of the plot.
    fn x_of(&self, ms: f64) -> f64 {
        let interval = self.interval.as_secs_f64() * 1e3;
        PLOT * libm::log10(ms / (INTERVALS_MIN * interval)) / libm::log10(INTERVALS_MAX / INTERVALS_MIN)
    }
}

/// Renders panels side by side as SVG: false positives per hour against detection time, on logarithmic axes.
/// Lower left is better.
///
/// The output is reproducible: it uses portable logarithms and rounds coordinates to 0.1.
pub fn svg(panels: &[Panel]) -> String {
    let width = MARGIN + panels.len() as f64 * PANEL;
    let height = TOP + PLOT + 70.0;
    let mut svg = Svg::new(width, height, r#"font-family="sans-serif" font-size="11""#);
    svg.shape("rect", format_args!(r#"width="{width}" height="{height}" fill="white""#));
    for (at, panel) in panels.iter().enumerate() {
        draw(&mut svg, MARGIN + at as f64 * PANEL, panel);
    }
    for (at, method) in Method::ALL.into_iter().enumerate() {
        let x = MARGIN + at as f64 * 110.0;
        let y = height - 14.0;
        let stroke = stroke(method);
        svg.shape("path", format_args!(r#"d="M{x} {y}h24" fill="none" {stroke}"#));
        svg.text(format_args!(r#"x="{}" y="{}""#, x + 30.0, y + 4.0), &method.to_string());
    }
    svg.finish()
}

fn draw(svg: &mut Svg, left: f64, panel: &Panel) {
    let right = left + PLOT;
    let bottom = TOP + PLOT;
    svg.text(format_args!(r#"x="{left}" y="{}" font-weight="bold""#, TOP - 8.0), &panel.name);
    svg.shape(
        "rect",
        format_args!(r##"x="{left}" y="{TOP}" width="{PLOT}" height="{PLOT}" fill="none" stroke="#999""##),
    );
    for power in 0..=RATE_DECADES {
        let rate = RATE_MIN * libm::pow(10.0, f64::from(power));
        let y = y_of(rate);
        svg.shape("path", format_args!(r##"d="M{left} {y:.1}H{right}" stroke="#ddd""##));
        svg.text(
            format_args!(r#"x="{}" y="{:.1}" text-anchor="end""#, left - 4.0, y + 4.0),
            &rate.to_string(),
        );
    }
    for intervals in [1.0, 3.0, 10.0, 30.0, 100.0] {
        let ms = intervals * panel.interval.as_secs_f64() * 1e3;
        let x = left + panel.x_of(ms);
        let ms = if ms < 10.0 { format!("{ms:.2}") } else { format!("{ms:.0}") };
        svg.shape("path", format_args!(r##"d="M{x:.1} {TOP}V{bottom}" stroke="#ddd""##));
        svg.text(format_args!(r#"x="{x:.1}" y="{}" text-anchor="middle""#, bottom + 14.0), &ms);
    }
    svg.text(
        format_args!(r#"x="{}" y="{}""#, left, bottom + 30.0),
        "x: detection (ms), y: false positives/h",
    );
    for curve in &panel.curves {
        let mut path = String::new();
        for score in &curve.scores {
            let ms = score.detection.as_secs_f64() * 1e3;
            let rate = score.mistakes_per_hour;
            let x = panel.x_of(ms);
            if !(0.0..=PLOT).contains(&x) || rate > RATE_MIN * libm::pow(10.0, f64::from(RATE_DECADES)) {
                continue;
            }
            let command = if path.is_empty() { 'M' } else { 'L' };
            // Writing to a string can't fail.
            let _ = write!(path, "{command}{:.1} {:.1}", left + x, y_of(rate.max(RATE_MIN)));
            if rate < RATE_MIN {
                break;
            }
        }
        svg.shape("path", format_args!(r#"d="{path}" fill="none" {}"#, stroke(curve.method)));
    }
}

fn y_of(rate: f64) -> f64 {
    TOP + PLOT * (1.0 - libm::log10(rate / RATE_MIN) / f64::from(RATE_DECADES))
}

/// The default detector's line is thick. The other lines differ in their dashes as well as in their colour.
fn stroke(method: Method) -> &'static str {
    match method {
        Method::Adaptive => "stroke=\"#000\" stroke-width=\"2.5\"",
        Method::Fixed => "stroke=\"#e69f00\" stroke-width=\"1.5\"",
        Method::Phi => "stroke=\"#0072b2\" stroke-width=\"1.5\"",
        Method::Exponential => "stroke=\"#0072b2\" stroke-width=\"1.5\" stroke-dasharray=\"2 3\"",
        Method::Chen => "stroke=\"#009e73\" stroke-width=\"1.5\"",
        Method::TwoWindow => "stroke=\"#009e73\" stroke-width=\"1.5\" stroke-dasharray=\"6 3\"",
        Method::Bertier => "stroke=\"#cc79a7\" stroke-width=\"1.5\"",
        Method::Longest => "stroke=\"#d55e00\" stroke-width=\"1.5\" stroke-dasharray=\"6 2 2 2\"",
    }
}

const MARGIN: f64 = 50.0;
const PANEL: f64 = 270.0;
const PLOT: f64 = 210.0;
const TOP: f64 = 30.0;
const INTERVALS_MIN: f64 = 0.8;
const INTERVALS_MAX: f64 = 200.0;
const RATE_MIN: f64 = 0.1;
const RATE_DECADES: i32 = 5;
