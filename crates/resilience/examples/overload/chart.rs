//! SVG line charts.

use std::fmt::Write;
use std::ops::Range;

/// Goodput over time, one value a second for each line.
pub(crate) struct Chart<'a> {
    pub(crate) title: &'a str,
    /// The shaded fault period in seconds, and its label.
    pub(crate) trouble: (Range<usize>, &'a str),
    /// Shown as a dashed horizontal line.
    pub(crate) capacity: u64,
    pub(crate) lines: &'a [(&'a str, &'a [u64])],
}

const WIDTH: usize = 760;
const HEIGHT: usize = 320;
const LEFT: usize = 60;
const RIGHT: usize = 20;
const TOP: usize = 64;
const BOTTOM: usize = 40;
const COLOURS: [&str; 4] = ["#c0392b", "#d68910", "#2471a3", "#1e8449"];

impl Chart<'_> {
    /// Renders the chart deterministically.
    pub(crate) fn draw(&self) -> String {
        let seconds = self.lines.iter().map(|(_, values)| values.len()).max().unwrap_or(1).max(2);
        let top = (self.capacity + self.capacity / 10).max(1);
        let x = |second: usize| LEFT + (WIDTH - LEFT - RIGHT) * second / (seconds - 1);
        let y =
            |value: u64| HEIGHT - BOTTOM - ((HEIGHT - TOP - BOTTOM) as u64 * value.min(top) / top) as usize;
        let mut svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" font-family=\"sans-serif\" \
             font-size=\"12\" role=\"img\">\n<title>{title}</title>\n\
             <rect width=\"{WIDTH}\" height=\"{HEIGHT}\" fill=\"#ffffff\"/>\n\
             <text x=\"{LEFT}\" y=\"20\" font-size=\"15\" font-weight=\"bold\">{title}</text>\n",
            title = self.title
        );
        let (trouble, name) = &self.trouble;
        let (from, to) = (x(trouble.start), x(trouble.end.min(seconds - 1)));
        let mut add = |line: String| {
            svg.push_str(&line);
            svg.push('\n');
        };
        add(format!(
            "<rect x=\"{from}\" y=\"{TOP}\" width=\"{}\" height=\"{}\" fill=\"#eeeeee\"/>",
            to - from,
            HEIGHT - TOP - BOTTOM
        ));
        add(format!("<text x=\"{}\" y=\"{}\" fill=\"#666666\">{name}</text>", from + 4, HEIGHT - BOTTOM - 6));
        let axis = |from: (usize, usize), to: (usize, usize), style: &str| {
            let ((x1, y1), (x2, y2)) = (from, to);
            format!("<line x1=\"{x1}\" y1=\"{y1}\" x2=\"{x2}\" y2=\"{y2}\" {style}/>")
        };
        add(axis((LEFT, y(0)), (WIDTH - RIGHT, y(0)), "stroke=\"#333333\""));
        add(axis((LEFT, TOP), (LEFT, y(0)), "stroke=\"#333333\""));
        let dashed = "stroke=\"#333333\" stroke-dasharray=\"4 4\"";
        add(axis((LEFT, y(self.capacity)), (WIDTH - RIGHT, y(self.capacity)), dashed));
        for value in [0, self.capacity / 2, self.capacity] {
            let at = y(value) + 4;
            add(format!("<text x=\"{}\" y=\"{at}\" text-anchor=\"end\">{value}</text>", LEFT - 6));
        }
        for second in (0..seconds).step_by(10) {
            let (at, below) = (x(second), HEIGHT - BOTTOM + 18);
            add(format!("<text x=\"{at}\" y=\"{below}\" text-anchor=\"middle\">{second} s</text>"));
        }
        let mut legend = LEFT;
        for ((name, values), colour) in self.lines.iter().zip(COLOURS.iter().cycle()) {
            let mut points = String::new();
            for (second, value) in values.iter().enumerate() {
                // Writing to a string never fails.
                let _ = write!(points, "{},{} ", x(second), y(*value));
            }
            let points = points.trim_end();
            add(format!(
                "<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>"
            ));
            add(format!("<rect x=\"{legend}\" y=\"34\" width=\"12\" height=\"12\" fill=\"{colour}\"/>"));
            add(format!("<text x=\"{}\" y=\"44\">{name}</text>", legend + 18));
            legend += 40 + name.chars().count() * 7;
        }
        add("</svg>".to_owned());
        svg
    }
}
