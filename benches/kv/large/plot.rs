//! An SVG plot of the rate of puts against the size of the store.

use std::error::Error;
use std::path::Path;

use plotters::prelude::*;

pub(super) struct Curve {
    pub(super) name: String,
    pub(super) points: Vec<Point>,
}

pub(super) struct Point {
    pub(super) keys: f64,
    pub(super) per_second: f64,
}

pub(super) fn write(path: &Path, curves: &[Curve]) -> Result<(), Box<dyn Error>> {
    let points = || curves.iter().flat_map(|curve| &curve.points);
    let largest = points().map(|point| point.keys).fold(0.0, f64::max);
    let fastest = points().map(|point| point.per_second).fold(0.0, f64::max);

    let area = SVGBackend::new(path, (800, 480)).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .caption("Durable puts of new keys with 1 KiB values, to three processes", (FONT, 20))
        .margin(16)
        .x_label_area_size(48)
        .y_label_area_size(72)
        .build_cartesian_2d(0.0..largest * 1.05, 0.0..fastest * 1.25)?;
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .label_style((FONT, 15))
        .x_desc("thousands of keys in the store")
        .x_label_formatter(&|keys| format!("{:.0}", keys / 1000.0))
        .y_desc("puts per second")
        .y_label_formatter(&|rate| format!("{rate:.0}"))
        .draw()?;
    for (curve, color) in curves.iter().zip([RGBColor(0, 114, 178), RGBColor(213, 94, 0)]) {
        let style = color.stroke_width(3);
        let line = curve.points.iter().map(|point| (point.keys, point.per_second));
        chart
            .draw_series(LineSeries::new(line, style).point_size(3))?
            .label(&curve.name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
    }
    let mut legend = chart.configure_series_labels();
    legend.position(SeriesLabelPosition::UpperRight).label_font((FONT, 15)).background_style(WHITE).draw()?;
    Ok(area.present()?)
}

const FONT: &str = "sans-serif";
