//! SVG diagrams of histories and transaction anomalies.

use std::fmt::Display;

use quorate_core::svg::{Svg, truncate};

use super::history::{History, Operation, OperationId, Reply};
use super::linear::{Minimal, Violation};
use super::txn::{Anomaly, Transaction};

/// Draws up to the last 200 operations as a timeline, with one lane per process.
///
/// Each bar runs from invocation to response, or to the right edge if there was none. Bars are numbered by
/// their position in `order`, and `blocked` is highlighted. See [`Operation::in_words`] for an example.
#[doc(alias("timeline", "visualize"))]
pub fn svg<I: Display, O: Display>(
    title: &str,
    operations: &[(usize, &Operation<I, O>)],
    order: &[usize],
    blocked: Option<usize>,
) -> String {
    draw(title, operations, &Notes { order, blocked, ..Notes::default() })
}

/// Draws a counterexample from [`minimal`](super::minimal) in the style of [`svg`].
///
/// A non-initial starting state appears at the left and [`Minimal::contrast`] below. Operations in
/// [`Minimal::optional`] are styled like unknown ones.
pub fn minimal<I: Display, O: Display>(
    title: &str,
    history: &History<I, O>,
    violation: &Violation,
    least: &Minimal,
) -> String {
    let operations: Vec<_> = least.operations.iter().map(|id| (*id, &history.operations()[*id])).collect();
    let held = least.start.as_ref().map(|start| start.describe(TITLE_MAX - START_LABEL_MAX));
    let captions = least.contrast(history);
    let blocked = least.operations.last().copied().or(Some(violation.blocked));
    draw(title, &operations, &Notes { order: &[], blocked, optional: &least.optional, held, captions })
}

/// Annotations for the operations in a diagram.
#[derive(Default)]
struct Notes<'a> {
    order: &'a [OperationId],
    blocked: Option<OperationId>,
    optional: &'a [OperationId],
    /// The object's state before the operations.
    held: Option<String>,
    /// Lines of text below the timeline.
    captions: Vec<String>,
}

fn draw<I: Display, O: Display>(
    title: &str,
    operations: &[(usize, &Operation<I, O>)],
    notes: &Notes<'_>,
) -> String {
    let drawn = &operations[operations.len().saturating_sub(DRAWN_MAX)..];
    let mut times: Vec<u64> = drawn
        .iter()
        .flat_map(|(_, operation)| [Some(operation.invoked), operation.returned()])
        .flatten()
        .collect();
    times.sort_unstable();
    times.dedup();
    let mut processes: Vec<u64> = drawn.iter().map(|(_, operation)| operation.process).collect();
    processes.sort_unstable();
    processes.dedup();
    let lanes = lanes(drawn, &processes);
    let omitted = operations.len() - drawn.len();
    let omitted = (omitted > 0).then(|| format!("{omitted} operations"));
    let before = notes.held.iter().cloned().chain(omitted).collect::<Vec<_>>().join(", then ");
    let label = cut_middle(&before, START_LABEL_MAX);
    let left = if before.is_empty() { LEFT } else { LEFT + label.chars().count() as f64 * CHAR_WIDTH + 24.0 };
    let has_long_labels =
        drawn.iter().any(|(_, operation)| bar_label(operation).chars().count() > SHORT_LABEL_MAX);
    let stride = if has_long_labels { 2.0 * STEP } else { STEP };
    let width = (left + times.len() as f64 * stride + RIGHT).max(text_width(title, &notes.captions));
    let height = TOP
        + lanes.iter().map(|lane| lane.rows as f64 * ROW).sum::<f64>()
        + notes.captions.len() as f64 * CAPTION_HEIGHT
        + BOTTOM;
    let mut svg = header(title, width, height);
    let mut top = TOP;
    let mut tops = Vec::new();
    for (process, lane) in processes.iter().zip(&lanes) {
        tops.push(top);
        let middle = top + lane.rows as f64 * ROW / 2.0;
        let name =
            if *process >= 1 << 63 { format!("n{}", process - (1 << 63)) } else { format!("p{process}") };
        svg.text(format_args!("class='lane' x='{:.0}' y='{:.1}'", LEFT - 12.0, middle + 4.0), &name);
        svg.shape(
            "line",
            format_args!("class='rule' x1='{LEFT}' y1='{top:.1}' x2='{width:.0}' y2='{top:.1}'"),
        );
        top += lane.rows as f64 * ROW;
    }
    footer(&mut svg, &notes.captions, top);
    if !before.is_empty() {
        let y = TOP + 4.0;
        let width = left - LEFT - 12.0;
        let height = top - TOP - 8.0;
        svg.group("class='done'", |svg| {
            svg.plain("title", &truncate(&before, TITLE_MAX));
            svg.shape(
                "rect",
                format_args!("x='{LEFT}' y='{y:.1}' width='{width:.1}' height='{height:.1}' rx='4'"),
            );
            svg.text(format_args!("x='{:.1}' y='{:.1}'", LEFT + 6.0, f64::midpoint(TOP, top) + 4.0), &label);
        });
    }
    let place =
        |time: u64, part: f64| left + (times.partition_point(|other| *other < time) as f64 + part) * stride;
    for (index, (id, operation)) in drawn.iter().enumerate() {
        let lane = processes.partition_point(|process| *process < operation.process);
        let top = tops[lane] + lanes[lane].places[&index] as f64 * ROW;
        let step = notes.order.iter().position(|other| other == id);
        let class = match &operation.reply {
            _ if notes.blocked == Some(*id) => "blocked",
            Reply::Returned { .. } if !notes.optional.contains(id) => "done",
            _ => "unknown",
        };
        bar(&mut svg, operation, top, &place, width, step, class);
    }
    svg.finish()
}

/// Draws an anomaly's dependency cycle, with transactions as boxes and dependencies as arrows.
///
/// If there are more than 60 transactions, only the last 59 are drawn. With `None`, the diagram says "no
/// anomaly".
pub fn cycle(title: &str, anomaly: Option<&Anomaly>, transactions: &[Transaction]) -> String {
    let involved = anomaly.map_or(&[][..], |anomaly| &anomaly.transactions);
    // The first box stands for all omitted transactions.
    let others = involved.len().saturating_sub(BOXES_MAX);
    let involved = &involved[others..];
    let proofs = anomaly.iter().flat_map(|anomaly| &anomaly.proofs).take(BOXES_MAX);
    let proofs = proofs.map(|(id, proof)| format!("T{id} {proof}"));
    let captions: Vec<String> = anomaly.map(ToString::to_string).into_iter().chain(proofs).collect();
    let bottom = TOP + involved.len() as f64 * BOX_STEP;
    let height = bottom + (captions.len() + 1) as f64 * CAPTION_HEIGHT;
    let mut svg = header(title, (BOX_WIDTH + 220.0).max(text_width(title, &captions)), height);
    let Some(anomaly) = anomaly else {
        svg.text("x='16' y='60'", "no anomaly");
        return svg.finish();
    };
    footer(&mut svg, &captions, bottom);
    for (index, id) in involved.iter().enumerate() {
        let top = TOP + index as f64 * BOX_STEP;
        let accesses: Vec<String> = transactions[*id].accesses.iter().map(ToString::to_string).collect();
        let label = match index {
            0 if others > 0 => format!("{} transactions", others + 1),
            _ => truncate(&format!("T{id}: {}", accesses.join(", ")), (BOX_WIDTH / CHAR_WIDTH) as usize),
        };
        svg.group("class='done'", |svg| {
            svg.shape("rect", format_args!("x='16' y='{top:.0}' width='{BOX_WIDTH}' height='30' rx='4'"));
            svg.text(format_args!("x='24' y='{:.0}'", top + 20.0), &label);
        });
        let Some(edge) = anomaly.edges.get(others + index) else { continue };
        let (path, x, y) = if index + 1 < involved.len() {
            (format!("M60 {:.0}V{:.0}m-4 -6l4 6l4 -6", top + 30.0, top + BOX_STEP), 70.0, top + 48.0)
        } else {
            // The last arrow leads back to the first box.
            let right = BOX_WIDTH + 16.0;
            let path = format!("M{right} {:.0}h40V{:.0}h-40m6 -4l-6 4l6 4", top + 15.0, TOP + 15.0);
            (path, right + 46.0, (top + TOP) / 2.0 + 19.0)
        };
        svg.shape("path", format_args!("class='arrow' d='{path}'"));
        svg.text(format_args!("x='{x:.0}' y='{y:.0}'"), &truncate(&edge.to_string(), 24));
    }
    svg.finish()
}

/// The rows of a process. It needs several if an unknown operation overlaps its later ones.
struct Lane {
    rows: usize,
    places: std::collections::BTreeMap<usize, usize>,
}

fn lanes<I, O>(drawn: &[(usize, &Operation<I, O>)], processes: &[u64]) -> Vec<Lane> {
    processes
        .iter()
        .map(|process| {
            let mut own: Vec<usize> =
                (0..drawn.len()).filter(|index| drawn[*index].1.process == *process).collect();
            own.sort_by_key(|index| drawn[*index].1.invoked);
            let mut ends: Vec<u64> = Vec::new();
            let mut places = std::collections::BTreeMap::new();
            for index in own {
                let operation = drawn[index].1;
                let row = ends.iter().position(|end| *end < operation.invoked).unwrap_or_else(|| {
                    ends.push(0);
                    ends.len() - 1
                });
                ends[row] = operation.returned().unwrap_or(u64::MAX);
                places.insert(index, row);
            }
            Lane { rows: ends.len().max(1), places }
        })
        .collect()
}

fn bar<I: Display, O: Display>(
    svg: &mut Svg,
    operation: &Operation<I, O>,
    top: f64,
    place: &impl Fn(u64, f64) -> f64,
    width: f64,
    step: Option<usize>,
    class: &str,
) {
    let from = place(operation.invoked, 0.1);
    let to = operation.returned().map_or(width - 4.0, |at| place(at, 0.9));
    let label = bar_label(operation);
    let shown = step.map_or_else(|| label.clone(), |step| format!("{}. {label}", step + 1));
    let room = (((to - from) / CHAR_WIDTH) as usize).max(3);
    let y = top + 4.0;
    let width = to - from;
    let height = ROW - 8.0;
    svg.group(format_args!("class='{class}'"), |svg| {
        svg.plain("title", &truncate(&label, TITLE_MAX));
        svg.shape(
            "rect",
            format_args!("x='{from:.1}' y='{y:.1}' width='{width:.1}' height='{height:.1}' rx='4'"),
        );
        svg.text(
            format_args!("x='{:.1}' y='{:.1}'", from + 6.0, top + ROW / 2.0 + 4.0),
            &truncate(&shown, room),
        );
    });
}

fn bar_label<I: Display, O: Display>(operation: &Operation<I, O>) -> String {
    let response = match &operation.reply {
        Reply::Returned { output, .. } => format!(" → {output}"),
        Reply::Failed => " failed".to_owned(),
        Reply::Unknown => " → ?".to_owned(),
    };
    format!("{}{response}", operation.asked())
}

fn header(title: &str, width: f64, height: f64) -> Svg {
    let size = format!("width='{width:.0}' height='{height:.0}'");
    let mut svg =
        Svg::new(width, height, format_args!("{size} font-family='ui-monospace, monospace' font-size='12'"));
    svg.plain("style", STYLE);
    svg.shape("rect", format_args!("class='ground' {size}"));
    svg.text("class='title' x='16' y='26'", &truncate(title, TITLE_MAX));
    svg
}

/// Writes the captions, from `top` downwards.
fn footer(svg: &mut Svg, captions: &[String], top: f64) {
    for (index, caption) in captions.iter().enumerate() {
        let base = top + (index + 1) as f64 * CAPTION_HEIGHT;
        svg.text(format_args!("x='16' y='{base:.0}'"), &truncate(caption, TITLE_MAX));
    }
}

/// The width that the title and the captions need.
fn text_width(title: &str, captions: &[String]) -> f64 {
    let width = |text: &str, char_width: f64| text.chars().count().min(TITLE_MAX) as f64 * char_width + 32.0;
    captions.iter().map(|caption| width(caption, CHAR_WIDTH)).fold(width(title, TITLE_CHAR_WIDTH), f64::max)
}

/// Shortens `text` to `max_chars` characters by cutting out the middle, because either end of a state can
/// matter.
pub(super) fn cut_middle(text: &str, max_chars: usize) -> String {
    let count = text.chars().count();
    if count <= max_chars {
        return text.to_owned();
    }
    let kept = max_chars.saturating_sub(1);
    let first = kept / 2;
    let last = kept - kept / 2;
    text.chars().take(first).chain(['…']).chain(text.chars().skip(count - last)).collect()
}

const STYLE: &str = ".ground{fill:#fff}.title{font-size:14px;font-weight:bold}.lane{text-anchor:end;fill:#555}\
     .rule{stroke:#e3e3e3}.done rect{fill:#dcebfa;stroke:#4a86c5}.unknown rect{fill:#f2f2f2;stroke:#999;\
     stroke-dasharray:5 3}.blocked rect{fill:#fbd9d6;stroke:#c0362c;stroke-width:2}.arrow{fill:none;stroke:#c0362c}";
const LEFT: f64 = 60.0;
const RIGHT: f64 = 24.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 16.0;
const ROW: f64 = 32.0;
const CAPTION_HEIGHT: f64 = 18.0;
const STEP: f64 = 72.0;
/// The width of a character, for truncating labels that would not fit.
const CHAR_WIDTH: f64 = 7.4;
const TITLE_CHAR_WIDTH: f64 = 8.6;
/// If any label is longer than this, all bars are twice as long.
const SHORT_LABEL_MAX: usize = 24;
const DRAWN_MAX: usize = 200;
/// The maximum length of the label for the starting state and the omitted operations.
const START_LABEL_MAX: usize = 40;
const BOXES_MAX: usize = 60;
const BOX_STEP: f64 = 58.0;
const BOX_WIDTH: f64 = 640.0;
const TITLE_MAX: usize = 200;
