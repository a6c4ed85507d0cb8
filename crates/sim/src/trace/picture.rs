//! Records as a space-time diagram (Lamport, *Time, Clocks, and the Ordering of Events*, CACM 1978), in SVG.

mod canvas;
mod layout;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{NodeId, Time};

use self::canvas::Canvas;
use self::layout::Layout;
use super::record::{Loss, Record, What};

/// Draws the last `events_max` visible events.
pub(super) fn draw(records: &[Record], title: &str, events_max: usize) -> String {
    let layout = Layout::of(records, events_max);
    let mut canvas = Canvas::new(layout.width(), layout.height());
    canvas.text(layout::MARGIN, 26.0, "title", title);
    legend(&mut canvas, &layout);
    times(&mut canvas, &layout);
    gutter(&mut canvas, &layout);
    lifelines(&mut canvas, &layout);
    let ends: BTreeSet<u64> = records.iter().filter_map(end_of).collect();
    for (place, record) in records.iter().enumerate().skip(layout.first) {
        if let What::Sent { message, from, to } = record.what {
            if !ends.contains(&message) {
                stub(&mut canvas, &layout, (message, from, to));
            }
        }
        event(&mut canvas, &layout, record, place);
    }
    canvas.finish()
}

/// The message that this event delivers or drops.
fn end_of(record: &Record) -> Option<u64> {
    match record.what {
        What::Delivered { message, .. } | What::Lost { message, .. } => Some(message),
        _ => None,
    }
}

/// The roles that appear, each with its colour.
fn legend(canvas: &mut Canvas, layout: &Layout) {
    let mut x = layout::MARGIN;
    for role in &layout.roles {
        canvas.rect(x, 36.0, 12.0, 12.0, layout.colour(role), "band");
        canvas.text(x + 17.0, 46.0, "note", role);
        x += 40.0 + role.chars().count() as f64 * 7.0;
    }
}

/// Draws the time labels on the left.
fn times(canvas: &mut Canvas, layout: &Layout) {
    let mut last = f64::MIN;
    for (at, y) in &layout.moments {
        if y - last >= 26.0 {
            canvas.end_text(layout::LEFT - 46.0, y + 4.0, "time", &at.to_string());
            last = *y;
        }
    }
}

/// Draws the link faults as bars on the right.
fn gutter(canvas: &mut Canvas, layout: &Layout) {
    for (column, fault) in layout.faults.iter().enumerate() {
        let x = layout.gutter() + (column % layout::GUTTER_COLUMNS) as f64 * layout::GUTTER_STEP;
        let height = (fault.bottom - fault.top).max(12.0);
        canvas.rect(x, fault.top, 9.0, height, fault.colour, "fault");
        canvas.upright_text(x + 19.0, fault.top + 2.0, "fault-text", &fault.label, height.max(120.0));
    }
}

/// Draws each node's name and lifeline: solid while it is up, dotted while it is down, with a band for its
/// role.
fn lifelines(canvas: &mut Canvas, layout: &Layout) {
    for (node, column) in &layout.columns {
        let x = layout.x(*column);
        canvas.middle_text(x, layout::TOP - 14.0, "name", &format!("n{node}"));
        for life in layout.lives.iter().filter(|life| life.node == *node) {
            canvas.line((x, life.top), (x, life.bottom), if life.up { "life" } else { "down" });
        }
        for band in layout.bands.iter().filter(|band| band.node == *node) {
            let height = (band.bottom - band.top).max(2.0);
            canvas.rect(x - 7.0, band.top, 14.0, height, layout.colour(band.role), "band");
        }
    }
}

fn event(canvas: &mut Canvas, layout: &Layout, record: &Record, place: usize) {
    let y = layout.y(place);
    let column = |node: &NodeId| layout.columns.get(node).map(|column| layout.x(*column));
    match &record.what {
        What::Delivered { from, to, sent, label, message } => {
            if let (Some(a), Some(b)) = (column(from), column(to)) {
                arrow(canvas, layout, (*message, *sent), (a, b, y), label, "message");
            }
        }
        What::Lost { from, to, sent, label, how, message } => {
            if let (Some(a), Some(b)) = (column(from), column(to)) {
                let class = if *how == Loss::Damaged { "damaged" } else { "lost" };
                let start = layout.sent_y(*message, *sent);
                // Give a message that was dropped immediately a visible length.
                let y = y.max(start + 9.0);
                let end = if *how == Loss::Dropped { a + (b - a) * 0.4 } else { b - (b - a).signum() * 14.0 };
                canvas.line((a, start), (end, y), class);
                canvas.cross(end, y, 4.0, "lost-mark");
                canvas.label((a, start), (end, y), "lost-text", label);
            }
        }
        What::Deadline { node } => {
            if let Some(x) = column(node) {
                canvas.circle(x, y, 3.5, "deadline");
            }
        }
        What::Crashed { node } => mark(canvas, column(node), y, "crash", "crash"),
        What::Started { node, life } if *life > 0 => mark(canvas, column(node), y, "start", "starts again"),
        What::Paused { node, lasting } => {
            mark(canvas, column(node), y, "fault-mark", &format!("paused {lasting:?}"))
        }
        What::Stalled { node, lasting } => {
            mark(canvas, column(node), y, "fault-mark", &format!("disk stalls {lasting:?}"))
        }
        What::Jumped { node, ahead, .. } => {
            mark(canvas, column(node), y, "fault-mark", &format!("clock jumps {ahead:?}"))
        }
        What::Role { node, role } if !role.is_empty() => {
            if let Some(x) = column(node) {
                canvas.text(x + 11.0, y + 4.0, "role", role);
            }
        }
        What::Healed => {
            canvas.line((layout::LEFT - 30.0, y), (layout.gutter() - 12.0, y), "healed");
            canvas.text(layout::LEFT - 26.0, y - 3.0, "note", "all faults end");
        }
        What::Violated { node, invariant, detail } => {
            let x = node.as_ref().and_then(column).unwrap_or(layout::LEFT);
            canvas.circle(x, y, 11.0, "violated");
            canvas.boxed(layout::MARGIN, y + 20.0, layout.width() - 2.0 * layout::MARGIN, invariant, detail);
        }
        _ => {}
    }
}

/// Draws a message whose delivery or loss is not in the trace.
fn stub(canvas: &mut Canvas, layout: &Layout, (message, from, to): (u64, NodeId, NodeId)) {
    let (Some(start), Some(a), Some(b)) =
        (layout.sent.get(&message), layout.columns.get(&from), layout.columns.get(&to))
    else {
        return;
    };
    let a = layout.x(*a);
    let b = layout.x(*b);
    canvas.line((a, *start), (a + (b - a) * 0.22, start + 5.0), "lost");
}

fn arrow(
    canvas: &mut Canvas,
    layout: &Layout,
    (message, sent): (u64, Time),
    (from_x, to_x, y): (f64, f64, f64),
    label: &str,
    class: &str,
) {
    let start = layout.sent_y(message, sent).min(y);
    let side = (to_x - from_x).signum() * 7.0;
    canvas.arrow((from_x + side, start), (to_x - side, y), class);
    canvas.label((from_x + side, start), (to_x - side, y), "message-text", label);
}

fn mark(canvas: &mut Canvas, x: Option<f64>, y: f64, class: &str, text: &str) {
    if let Some(x) = x {
        canvas.cross(x, y, 6.0, class);
        canvas.text(x + 11.0, y + 4.0, "mark-text", text);
    }
}

/// Columns of the nodes, in the order of their names.
fn columns(records: &[Record]) -> BTreeMap<NodeId, usize> {
    let mut nodes: Vec<NodeId> = records
        .iter()
        .filter_map(|record| match record.what {
            What::Started { node, .. } | What::Crashed { node } | What::Deadline { node } => Some(node),
            What::Delivered { to, .. } => Some(to),
            What::Sent { from, .. } => Some(from),
            _ => None,
        })
        .collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes.into_iter().enumerate().map(|(place, node)| (node, place)).collect()
}
