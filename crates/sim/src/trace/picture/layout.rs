use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::canvas::wrap;
use crate::trace::record::{Record, What};

/// The positions of the diagram's elements.
pub(super) struct Layout {
    /// The first record in the picture.
    pub(super) first: usize,
    pub(super) columns: BTreeMap<NodeId, usize>,
    /// Each time that has an event, with its y coordinate.
    pub(super) moments: Vec<(Time, f64)>,
    pub(super) lives: Vec<Life>,
    pub(super) bands: Vec<Band>,
    pub(super) faults: Vec<Fault>,
    pub(super) roles: Vec<&'static str>,
    // The y coordinate of each record.
    heights: Vec<f64>,
    pub(super) sent: BTreeMap<u64, f64>,
    bottom: f64,
    box_height: f64,
}

pub(super) struct Life {
    pub(super) node: NodeId,
    pub(super) top: f64,
    pub(super) bottom: f64,
    pub(super) up: bool,
}

pub(super) struct Band {
    pub(super) node: NodeId,
    pub(super) role: &'static str,
    pub(super) top: f64,
    pub(super) bottom: f64,
}

pub(super) struct Fault {
    pub(super) label: String,
    pub(super) colour: &'static str,
    pub(super) top: f64,
    pub(super) bottom: f64,
}

impl Layout {
    pub(super) fn of(records: &[Record], events_max: usize) -> Self {
        let first = first_shown(records, events_max);
        let mut layout = Self {
            first,
            columns: super::columns(records),
            moments: Vec::new(),
            lives: Vec::new(),
            bands: Vec::new(),
            faults: Vec::new(),
            roles: Vec::new(),
            heights: vec![TOP; records.len()],
            sent: BTreeMap::new(),
            bottom: TOP,
            box_height: 0.0,
        };
        layout.place(records);
        layout.trace_lives(records);
        layout
    }

    /// Places each event below the previous one, with a larger gap if time has passed.
    fn place(&mut self, records: &[Record]) {
        let mut y = TOP + 10.0;
        let mut last = records.get(self.first).map_or(Time::ZERO, |record| record.at);
        for (place, record) in records.iter().enumerate().skip(self.first) {
            if let What::Sent { message, .. } = record.what {
                y += gap(record.at.since(last));
                self.sent.insert(message, y);
            } else if has_place(record) {
                y += ROW.max(gap(record.at.since(last)));
                if self.moments.last().is_none_or(|(at, _)| *at != record.at) {
                    self.moments.push((record.at, y));
                }
                if let What::Violated { detail, .. } = &record.what {
                    let width = self.width() - 2.0 * MARGIN;
                    self.box_height =
                        60.0 + wrap(detail, ((width - 24.0) / 6.6) as usize).len() as f64 * 16.0;
                }
            }
            last = record.at;
            self.heights[place] = y;
        }
        self.bottom = y + 14.0;
    }

    /// Computes the intervals of uptime, roles and faults. Reads the whole trace, because they can start
    /// before the picture.
    fn trace_lives(&mut self, records: &[Record]) {
        let mut up: BTreeMap<NodeId, (bool, f64)> = BTreeMap::new();
        let mut roles: BTreeMap<NodeId, (&'static str, f64)> = BTreeMap::new();
        let mut faults: BTreeMap<u64, usize> = BTreeMap::new();
        for (place, record) in records.iter().enumerate() {
            let y = self.heights[place];
            match &record.what {
                What::Started { node, .. } => self.live(&mut up, *node, true, y),
                What::Crashed { node } => {
                    self.live(&mut up, *node, false, y);
                    self.play(&mut roles, *node, "", y);
                }
                What::Role { node, role } => self.play(&mut roles, *node, role, y),
                What::Links { number, fault, label } => {
                    let colour = if *fault == "cut" { "#e53e3e" } else { "#d69e2e" };
                    faults.insert(*number, self.faults.len());
                    let label = format!("{fault} {label}");
                    self.faults.push(Fault { label, colour, top: y, bottom: f64::MAX });
                }
                What::Mended { number } => {
                    if let Some(place) = faults.remove(number) {
                        self.faults[place].bottom = y;
                    }
                }
                What::Healed => {
                    for (_, place) in std::mem::take(&mut faults) {
                        self.faults[place].bottom = y;
                    }
                }
                _ => {}
            }
        }
        let bottom = self.bottom;
        for node in self.columns.keys().copied().collect::<Vec<_>>() {
            // A node without a start or crash record has been up throughout.
            let (was, since) = up.get(&node).copied().unwrap_or((true, TOP));
            self.lives.push(Life { node, top: since, bottom, up: was });
            self.play(&mut roles, node, "", bottom);
        }
        for fault in &mut self.faults {
            fault.bottom = fault.bottom.min(bottom);
        }
        // Drop the intervals that ended before the picture starts.
        self.lives.retain(|life| life.bottom > TOP);
        self.bands.retain(|band| band.bottom > TOP);
        self.faults.retain(|fault| fault.bottom > TOP);
        for band in &self.bands {
            if !self.roles.contains(&band.role) {
                self.roles.push(band.role);
            }
        }
    }

    fn live(&mut self, up: &mut BTreeMap<NodeId, (bool, f64)>, node: NodeId, is_up: bool, y: f64) {
        if let Some((was, since)) = up.insert(node, (is_up, y)) {
            self.lives.push(Life { node, top: since, bottom: y, up: was });
        }
    }

    fn play(
        &mut self,
        roles: &mut BTreeMap<NodeId, (&'static str, f64)>,
        node: NodeId,
        role: &'static str,
        y: f64,
    ) {
        if let Some((was, since)) = roles.insert(node, (role, y)) {
            if !was.is_empty() && y > TOP {
                self.bands.push(Band { node, role: was, top: since, bottom: y });
            }
        }
    }

    pub(super) fn x(&self, column: usize) -> f64 {
        LEFT + column as f64 * self.column_width()
    }

    pub(super) fn y(&self, place: usize) -> f64 {
        self.heights[place]
    }

    /// The y coordinate of a message's send, or the top if it was sent before the picture starts.
    pub(super) fn sent_y(&self, message: u64, _sent: Time) -> f64 {
        self.sent.get(&message).copied().unwrap_or(TOP)
    }

    pub(super) fn colour(&self, role: &str) -> &'static str {
        let place = self.roles.iter().position(|known| *known == role).unwrap_or(0);
        COLOURS[place % COLOURS.len()]
    }

    pub(super) fn gutter(&self) -> f64 {
        self.x(self.columns.len().max(1)) - self.column_width() + 70.0
    }

    pub(super) fn width(&self) -> f64 {
        let columns = self.faults.len().min(GUTTER_COLUMNS);
        (self.gutter() + columns as f64 * GUTTER_STEP + 30.0).max(520.0)
    }

    pub(super) fn height(&self) -> f64 {
        self.bottom + self.box_height + 20.0
    }

    fn column_width(&self) -> f64 {
        match self.columns.len() {
            0..=3 => 300.0,
            4..=5 => 230.0,
            _ => 170.0,
        }
    }
}

/// The index of the record from which the picture shows its maximum number of events.
fn first_shown(records: &[Record], events_max: usize) -> usize {
    let mut left = events_max.max(1);
    for (place, record) in records.iter().enumerate().rev() {
        if has_place(record) {
            left -= 1;
            if left == 0 {
                return place;
            }
        }
    }
    0
}

/// Whether the record is drawn at its own position.
fn has_place(record: &Record) -> bool {
    match &record.what {
        What::Sent { .. } | What::Task { .. } | What::Note(_) => false,
        What::Role { role, .. } => !role.is_empty(),
        _ => true,
    }
}

/// The distance between two events, which grows sublinearly with the time between them.
fn gap(time: Duration) -> f64 {
    let millis = time.as_secs_f64() * 1e3;
    (1.0 + millis).ln() * 7.0
}

pub(super) const MARGIN: f64 = 24.0;
pub(super) const LEFT: f64 = 150.0;
pub(super) const TOP: f64 = 92.0;
pub(super) const GUTTER_COLUMNS: usize = 6;
pub(super) const GUTTER_STEP: f64 = 30.0;
const ROW: f64 = 15.0;
const COLOURS: [&str; 6] = ["#3182ce", "#dd6b20", "#805ad5", "#38a169", "#d53f8c", "#718096"];
