//! The report of a failed seed.

mod recording;
pub(crate) mod text;
mod timeline;

use std::hash::Hasher;
use std::path::PathBuf;
use std::{fmt, fs, io};

use quorate_core::Fingerprint;
use quorate_sim::Seeds;

pub(crate) use self::recording::Recording;
use self::recording::{Event, Kind, seconds};
use self::text::line;
use crate::journal::NoteKind;
use crate::plan::Plan;

/// A failed seed, shrunk to the calls and faults that it needs. `Display` explains it in under 30 lines.
pub struct Report {
    seed: u64,
    recording: Recording,
    /// The number of steps before shrinking.
    steps: usize,
    /// Where a second run differs.
    difference: Option<String>,
    command: String,
    directory: PathBuf,
}

impl Report {
    pub(crate) fn new(seed: u64, recording: Recording, seeds: &Seeds, command: &str) -> Self {
        let command = format!("QUORATE_SEED={seed} {command}");
        let directory = seeds.out_directory();
        Self { seed, recording, steps: 0, difference: None, command, directory }
    }

    /// Removes the steps without which the same property still fails, and tests whether the result replays.
    pub(crate) fn shrink(&mut self, mut plan: Plan, runs_max: usize, run: impl Fn(&Plan) -> Recording) {
        self.steps = plan.steps.len();
        plan.shrink(runs_max, |candidate| {
            let recording = run(candidate);
            let is_same = recording.violation.as_ref().is_some_and(|it| it.invariant == self.property());
            if is_same {
                self.recording = recording;
            }
            is_same
        });
        if self.property() != REPLAY {
            // A random choice between two branches comes out the same half of the time.
            self.difference = (0..REPLAYS).find_map(|_| self.recording.first_difference(&run(&plan)));
        }
    }

    /// The lowest seed that failed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The violated property, such as `replicas agree`, or the name of your invariant.
    pub fn property(&self) -> &str {
        self.recording.violation.as_ref().map_or("", |violation| &violation.invariant)
    }

    /// Whether further runs of the shrunk steps had the same events.
    pub fn replays(&self) -> bool {
        self.difference.is_none() && self.property() != REPLAY
    }

    /// All events of the shrunk run, as an HTML page with a lane for each node, which opens at the failure.
    /// It has no script and loads nothing.
    pub fn timeline(&self) -> String {
        timeline::page(self)
    }

    /// Writes the [`timeline`](Self::timeline) and returns its path. The directory is `QUORATE_OUT`, or else
    /// `quorate-sim` in the temporary directory.
    ///
    /// # Errors
    ///
    /// If the directory or the file cannot be written.
    pub fn save(&self) -> io::Result<PathBuf> {
        let page = self.timeline();
        let mut hash = Fingerprint::default();
        // Tests that run at the same time may fail at the same seed.
        hash.write(page.as_bytes());
        let path = self.directory.join(format!("seed-{}-{:016x}.html", self.seed, hash.finish()));
        fs::create_dir_all(&self.directory)?;
        fs::write(&path, page).map(|()| path)
    }

    fn finding(&self) -> Vec<String> {
        let detail = self.recording.violation.iter().flat_map(|violation| violation.detail.lines());
        let detail = detail.take(DETAIL_LINES_MAX).map(|text| format!("  {}", line(text, LINE_CHARS_MAX)));
        let heading = format!("seed {} violates: {}", self.seed, line(self.property(), LINE_CHARS_MAX));
        [heading].into_iter().chain(detail).collect()
    }

    /// The calls and faults, and as many elections and restarts as fit.
    fn story(&self, lines_max: usize) -> Vec<String> {
        let is_step = |event: &&Event| matches!(event.kind, Kind::Call { .. } | Kind::Note(NoteKind::Fault));
        let all = self.recording.events.iter();
        let mut events =
            Vec::from_iter(all.filter(|it| is_step(it) || it.kind == Kind::Note(NoteKind::Recovery)));
        if events.len() >= lines_max {
            events.retain(is_step);
        }
        let omitted = (events.len() + 1).saturating_sub(lines_max);
        let before = self.steps;
        let after = events.iter().copied().filter(is_step).count();
        let note =
            if omitted > 0 { format!("; the first {omitted} are in the timeline") } else { String::new() };
        let heading = format!("calls and faults, shrunk from {before} to {after}{note}:");
        section(heading, events.into_iter().skip(omitted))
    }

    /// The messages during the blamed call, or else the last ones.
    fn messages(&self) -> Vec<String> {
        let blamed = self.recording.blamed.as_ref();
        let of_kind = |kind| {
            let is_during = move |event: &Event| blamed.is_none_or(|(during, _)| during.contains(&event.at));
            self.recording.events.iter().filter(move |event| event.kind == kind && is_during(event))
        };
        let notable = |kind| {
            let is_near = |event: &Event| {
                blamed.is_none_or(|(_, nodes)| event.nodes.iter().any(|id| nodes.contains(id)))
            };
            Vec::from_iter(of_kind(kind).filter(|event| !event.is_heartbeat && is_near(event)))
        };
        let delivered = notable(Kind::Delivered);
        let lost = notable(Kind::Lost);
        // The first loss during a call is what set it back.
        let (scope, skipped) =
            blamed.map_or(("", lost.len().saturating_sub(2)), |_| (" during the marked call", 0));
        let last = delivered.iter().copied().skip(delivered.len().saturating_sub(3));
        let heading = format!("lost messages{scope}, of {} in all:", of_kind(Kind::Lost).count());
        [
            section(format!("last messages{scope}:"), last),
            section(heading, lost.into_iter().skip(skipped).take(2)),
        ]
        .concat()
    }

    fn replay(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(difference) = &self.difference {
            lines.extend(
                format!("this failure does not replay exactly; {difference}").lines().map(str::to_owned),
            );
        }
        if !self.replays() {
            lines.push(REPLAY_ADVICE.to_owned());
        }
        lines.push(format!("replay: {}", self.command));
        lines
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let finding = self.finding();
        let messages = self.messages();
        let replay = self.replay();
        let story = self.story(LINES_MAX - finding.len() - messages.len() - replay.len());
        f.write_str(&[finding, story, messages, replay].concat().join("\n"))
    }
}

/// The same as `Display`, so that `unwrap` prints a readable report.
impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Report {}

/// Nothing, if there are no events.
fn section<'a>(heading: String, events: impl Iterator<Item = &'a Event>) -> Vec<String> {
    let mut lines = vec![heading];
    for event in events {
        let mark = if event.kind == (Kind::Call { is_blamed: true }) { '>' } else { ' ' };
        lines.push(format!("{mark} {:>7}  {}", seconds(event.at), event.text));
    }
    if lines.len() == 1 { Vec::new() } else { lines }
}

pub(crate) const REPLAY: &str = "a seed replays";
const REPLAY_ADVICE: &str = "  look for hash order, the system clock, unseeded randomness, a thread, or a select! that is not \
                             biased (RUSTFLAGS=\"--cfg tokio_unstable\" seeds that)";
const REPLAYS: usize = 4;
/// `Harness::check` adds a line for the timeline.
const LINES_MAX: usize = 28;
const DETAIL_LINES_MAX: usize = 6;
const LINE_CHARS_MAX: usize = 400;
