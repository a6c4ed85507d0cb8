//! SVG line charts.

use std::error::Error;
use std::ops::Range;

use plotters::prelude::*;

/// Goodput over time, one value a second for each line.
pub(crate) struct Chart<'a> {
    pub(crate) title: &'a str,
    /// The shaded fault period in seconds, and its label.
    pub(crate) trouble: (Range<usize>, &'a str),
    /// Shown as a dashed horizontal line.
    pub(crate) capacity: u64,
    pub(crate) lines: &'a [(&'a str, &'a [u64])],
}

impl Chart<'_> {
    /// Renders the chart deterministically.
    pub(crate) fn draw(&self) -> String {
        let mut svg = String::new();
        self.draw_into(&mut svg).expect("drawing into a string does not fail");
        svg
    }

    fn draw_into(&self, svg: &mut String) -> Result<(), Box<dyn Error>> {
        let end = self.lines.iter().map(|(_, values)| values.len()).max().unwrap_or(0).max(2) - 1;
        let (top, (fault, label)) = (self.capacity * 11 / 10, &self.trouble);
        let root = SVGBackend::with_string(svg, (760, 320)).into_drawing_area();
        root.fill(&WHITE)?;
        let mut chart = ChartBuilder::on(&root)
            .caption(self.title, ("sans-serif", 20))
            .margin(12)
            .x_label_area_size(24)
            .y_label_area_size(48)
            .build_cartesian_2d(0..end, 0..top)?;
        chart
            .plotting_area()
            .draw(&Rectangle::new([(fault.start, 0), (fault.end, top)], BLACK.mix(0.07).filled()))?;
        chart
            .plotting_area()
            .draw(&(EmptyElement::at((fault.start, top)) + Text::new(label.to_string(), (4, 4), FONT)))?;
        chart
            .configure_mesh()
            .disable_mesh()
            .label_style(FONT)
            .y_labels(6)
            .x_label_formatter(&|x| format!("{x} s"))
            .draw()?;
        chart.draw_series(DashedLineSeries::new(
            [(0, self.capacity), (end, self.capacity)],
            6,
            6,
            BLACK.into(),
        ))?;
        for ((name, values), colour) in self.lines.iter().zip(COLOURS.iter().cycle()) {
            let style = colour.stroke_width(2);
            let series = chart.draw_series(LineSeries::new(values.iter().copied().enumerate(), style))?;
            series.label(*name).legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
        }
        chart
            .configure_series_labels()
            .position(SeriesLabelPosition::Coordinate(475, 158))
            .label_font(FONT)
            .draw()?;
        Ok(root.present()?)
    }
}

const FONT: (&str, u32) = ("sans-serif", 15);
const COLOURS: [RGBColor; 4] =
    [RGBColor(192, 57, 43), RGBColor(214, 137, 16), RGBColor(36, 113, 163), RGBColor(30, 132, 73)];
