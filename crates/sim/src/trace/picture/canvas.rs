use quorate_core::svg::{Svg, truncate};

/// The shapes of a space-time diagram.
pub(super) struct Canvas {
    svg: Svg,
    // The placed labels, which later ones must not overlap.
    labels: Vec<Baseline>,
}

type Point = (f64, f64);

/// The baseline of a label.
#[derive(Clone, Copy)]
struct Baseline {
    middle: Point,
    /// Half of its width.
    half: f64,
    slope: f64,
}

impl Baseline {
    fn meets(&self, other: &Self) -> bool {
        let left = (self.middle.0 - self.half).max(other.middle.0 - other.half);
        let right = (self.middle.0 + self.half).min(other.middle.0 + other.half);
        let height = |line: &Self, x: f64| line.middle.1 + line.slope * (x - line.middle.0);
        let [one, two] = [left, right].map(|x| height(self, x) - height(other, x));
        left < right && one.min(two) < LINE_HEIGHT && one.max(two) > -LINE_HEIGHT
    }
}

impl Canvas {
    pub(super) fn new(width: f64, height: f64) -> Self {
        let size = format!(r#"width="{width:.0}" height="{height:.0}""#);
        let mut svg = Svg::new(
            width,
            height,
            format_args!(r#"{size} font-family="system-ui, sans-serif" class="spacetime""#),
        );
        // Scope the CSS so that it does not affect an embedding page.
        let scoped: String = STYLE.split_inclusive('}').map(|rule| format!(".spacetime {rule}")).collect();
        svg.plain("style", &scoped);
        svg.markup(format_args!("{ARROW_HEAD}"));
        svg.shape("rect", r##"width="100%" height="100%" fill="#fdfdfc""##);
        Self { svg, labels: Vec::new() }
    }

    pub(super) fn finish(self) -> String {
        self.svg.finish()
    }

    pub(super) fn line(&mut self, a: Point, b: Point, class: &str) {
        self.segment(a, b, class, "");
    }

    pub(super) fn arrow(&mut self, a: Point, b: Point, class: &str) {
        self.segment(a, b, class, r#" marker-end="url(#spacetime-head)""#);
    }

    fn segment(&mut self, (x1, y1): Point, (x2, y2): Point, class: &str, marker: &str) {
        let ends = format!(r#"x1="{x1:.1}" y1="{y1:.1}" x2="{x2:.1}" y2="{y2:.1}""#);
        self.svg.shape("line", format_args!(r#"class="{class}" {ends}{marker}"#));
    }

    pub(super) fn cross(&mut self, x: f64, y: f64, size: f64, class: &str) {
        self.line((x - size, y - size), (x + size, y + size), class);
        self.line((x - size, y + size), (x + size, y - size), class);
    }

    pub(super) fn circle(&mut self, x: f64, y: f64, radius: f64, class: &str) {
        self.svg.shape("circle", format_args!(r#"class="{class}" cx="{x:.1}" cy="{y:.1}" r="{radius:.1}""#));
    }

    pub(super) fn rect(&mut self, x: f64, y: f64, width: f64, height: f64, colour: &str, class: &str) {
        self.svg.shape("rect", format_args!(r#"class="{class}" x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" rx="3" fill="{colour}""#));
    }

    pub(super) fn text(&mut self, x: f64, y: f64, class: &str, text: &str) {
        let half = text.chars().count() as f64 * NOTE_LETTER / 2.0;
        self.labels.push(Baseline { middle: (x + half, y), half, slope: 0.0 });
        self.write(x, y, class, "start", text);
    }

    pub(super) fn end_text(&mut self, x: f64, y: f64, class: &str, text: &str) {
        self.write(x, y, class, "end", text);
    }

    pub(super) fn middle_text(&mut self, x: f64, y: f64, class: &str, text: &str) {
        self.write(x, y, class, "middle", text);
    }

    /// Writes text downwards, truncated to `length`.
    pub(super) fn upright_text(&mut self, x: f64, y: f64, class: &str, text: &str, length: f64) {
        let text = fit(text, length, 5.6);
        self.svg
            .text(format_args!(r#"class="{class}" transform="translate({x:.1} {y:.1}) rotate(90)""#), &text);
    }

    /// Writes a label along an arrow, truncated to fit between two lifelines. Omits it if it would overlap
    /// another label in every position.
    pub(super) fn label(&mut self, a: Point, b: Point, class: &str, text: &str) {
        let run = (b.0 - a.0).abs();
        let text = fit(text, run.clamp(60.0, 260.0) - 14.0, LETTER);
        let half = text.chars().count() as f64 * LETTER / 2.0;
        let edge = (half + 6.0) / run.max(1.0);
        let places = [edge, 1.0 - edge, 0.5, 0.3, 0.7].map(|along| along.clamp(0.0, 1.0));
        let slope = (b.1 - a.1) / (b.0 - a.0);
        let slope = if slope.is_finite() { slope.clamp(-SLOPE_MAX, SLOPE_MAX) } else { 0.0 };
        let lines = places.map(|along| Baseline {
            middle: (a.0 + (b.0 - a.0) * along, a.1 + (b.1 - a.1) * along - 3.0),
            half,
            slope,
        });
        let is_free =
            |line: &Baseline| !self.labels.iter().rev().take(LABELS_COMPARED).any(|other| line.meets(other));
        let Some(line) = lines.into_iter().find(is_free) else { return };
        self.labels.push(line);
        let (x, y) = line.middle;
        let slope = slope.atan().to_degrees();
        self.svg.text(format_args!(r#"class="{class}" text-anchor="middle" transform="translate({x:.1} {y:.1}) rotate({slope:.1})""#), &text);
    }

    /// Draws the box that describes the violation.
    pub(super) fn boxed(&mut self, x: f64, y: f64, width: f64, head: &str, body: &str) {
        let lines = wrap(body, ((width - 24.0) / 6.6) as usize);
        let height = 36.0 + lines.len() as f64 * 16.0;
        self.rect(x, y, width, height, "#fff1f0", "violation");
        self.text(x + 12.0, y + 20.0, "violation-head", &format!("violated: {head}"));
        for (place, line) in lines.iter().enumerate() {
            self.text(x + 12.0, y + 38.0 + place as f64 * 16.0, "violation-text", line);
        }
    }

    fn write(&mut self, x: f64, y: f64, class: &str, anchor: &str, text: &str) {
        self.svg.text(format_args!(r#"class="{class}" x="{x:.1}" y="{y:.1}" text-anchor="{anchor}""#), text);
    }
}

/// Truncates text to `length`, given the width of a character.
fn fit(text: &str, length: f64, char_width: f64) -> String {
    truncate(text, (length / char_width).max(4.0) as usize)
}

/// Wraps text into at most six lines of `width` characters.
pub(super) fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let last = lines.len() - 1;
        if !lines[last].is_empty() && lines[last].chars().count() + word.chars().count() >= width.max(20) {
            if lines.len() == 6 {
                lines[last].push_str(" …");
                break;
            }
            lines.push(String::new());
        }
        let last = lines.len() - 1;
        if !lines[last].is_empty() {
            lines[last].push(' ');
        }
        lines[last].push_str(word);
    }
    lines
}

/// The average character width and the line height of a label.
const LETTER: f64 = 5.0;
const LINE_HEIGHT: f64 = 10.0;
/// The character width of a role or a mark.
const NOTE_LETTER: f64 = 7.0;
/// Steeper labels are hard to read: about 50 degrees.
const SLOPE_MAX: f64 = 1.2;
/// Older labels are too far up to overlap a new one.
const LABELS_COMPARED: usize = 60;
const ARROW_HEAD: &str = r##"<defs><marker id="spacetime-head" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="6" markerHeight="6" orient="auto-start-reverse"><path d="M0 0.6 L8 4 L0 7.4 z" fill="#4a5568"/></marker></defs>"##;
const STYLE: &str = ".title{font-size:16px;font-weight:600;fill:#1a202c}.name{font-size:14px;font-weight:600;fill:#1a202c}\
.note{font-size:11px;fill:#4a5568}.time{font-size:10px;fill:#a0aec0;font-variant-numeric:tabular-nums}\
.life{stroke:#2d3748;stroke-width:1.6}.down{stroke:#cbd5e0;stroke-width:1.6;stroke-dasharray:2 5}\
.band{opacity:.55}.message{stroke:#4a5568;stroke-width:1.1}.message-text{font-size:9.5px;fill:#4a5568}\
.lost{stroke:#e53e3e;stroke-width:1;stroke-dasharray:4 3}.damaged{stroke:#d69e2e;stroke-width:1;stroke-dasharray:4 3}\
.lost-mark{stroke:#e53e3e;stroke-width:1.4}.lost-text{font-size:9.5px;fill:#e53e3e;opacity:.8}\
.deadline{fill:#fdfdfc;stroke:#2b6cb0;stroke-width:1.6}.crash{stroke:#c53030;stroke-width:3}\
.start{stroke:#2f855a;stroke-width:2}.fault-mark{stroke:#b7791f;stroke-width:2}.mark-text{font-size:10.5px;font-weight:600;fill:#744210}\
.role{font-size:11px;font-weight:600;fill:#2c5282}.fault{opacity:.5}.fault-text{font-size:10px;fill:#742a2a}\
.healed{stroke:#2f855a;stroke-width:1.4;stroke-dasharray:8 4}.violated{fill:none;stroke:#c53030;stroke-width:3}\
.violation{stroke:#c53030;stroke-width:1.6}.violation-head{font-size:13px;font-weight:700;fill:#9b2c2c}\
.violation-text{font-size:12px;fill:#742a2a}";

#[cfg(test)]
mod tests {
    use super::Canvas;

    #[test]
    fn a_label_keeps_clear_of_roles_and_of_labels_that_slant_into_it() {
        let mut canvas = Canvas::new(400.0, 400.0);
        let long = |name: &str| format!("{name:_<40}");
        canvas.label((0.0, 0.0), (220.0, 0.0), "", &long("level"));
        canvas.label((0.0, 0.0), (220.0, 30.0), "", &long("slanted"));
        canvas.text(80.0, 200.0, "", "leader");
        canvas.label((0.0, 200.0), (220.0, 200.0), "", &long("covering"));
        let svg = canvas.finish();
        assert!(svg.contains("level") && !svg.contains("slanted") && !svg.contains("covering"), "{svg}");
    }
}
