//! An SVG plot of latency against throughput.

use std::error::Error;
use std::path::Path;

use plotters::prelude::*;

use crate::durable::Point;

/// Draws the median and the 99th percentile of each named curve.
pub(crate) fn write(path: &Path, curves: &[(String, Vec<Point>)]) -> Result<(), Box<dyn Error>> {
    let points = || curves.iter().flat_map(|(_, points)| points);
    let fastest = points().map(|point| point.per_second).fold(0.0, f64::max);
    let shortest = points().map(|point| point.median_millis).fold(f64::MAX, f64::min);
    let longest = points().map(|point| point.p99_millis).fold(0.0, f64::max);

    let area = SVGBackend::new(path, (800, 480)).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .caption("Durable writes to three processes (labels: concurrent clients)", (FONT, 20))
        .margin(16)
        .x_label_area_size(48)
        .y_label_area_size(56)
        .build_cartesian_2d(0.0..fastest * 1.08, (shortest / 1.5..longest * 1.5).log_scale())?;
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .label_style((FONT, 15))
        .x_desc("writes per second")
        .x_label_formatter(&|rate| format!("{rate:.0}"))
        .y_desc("latency in ms")
        .y_label_formatter(&|millis| format!("{millis}"))
        .draw()?;
    for ((name, points), color) in curves.iter().zip([RGBColor(0, 114, 178), RGBColor(213, 94, 0)]) {
        let medians = Vec::from_iter(points.iter().map(|point| (point.per_second, point.median_millis)));
        let tails = Vec::from_iter(points.iter().map(|point| (point.per_second, point.p99_millis)));
        for (figure, line, style) in
            [("median", &medians, color.stroke_width(3)), ("99th percentile", &tails, color.stroke_width(1))]
        {
            chart
                .draw_series(LineSeries::new(line.iter().copied(), style).point_size(3))?
                .label(format!("{name}, {figure}"))
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
        }
        chart.draw_series(points.iter().zip(medians).map(|(point, at)| {
            EmptyElement::at(at) + Text::new(point.clients.to_string(), (6, 5), (FONT, 14))
        }))?;
    }
    let mut legend = chart.configure_series_labels();
    legend.position(SeriesLabelPosition::UpperRight).label_font((FONT, 15)).background_style(WHITE).draw()?;
    Ok(area.present()?)
}

const FONT: &str = "sans-serif";
