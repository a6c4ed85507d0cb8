use std::fmt;
use std::fs::File;
use std::hash::Hasher;
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::Fingerprint;

use crate::reduction::Reduction;
use crate::trace::{self, Excerpt, Record};
use crate::violation::Violation;

/// The report for a failing seed. `Display` prints it in full.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The lowest seed that failed.
    pub seed: u64,
    /// The violated invariant.
    pub violation: Violation,
    /// The run's options, as `name=value` pairs.
    pub options: String,
    /// The number of events.
    pub events: u64,
    /// The number of injected faults.
    pub faults: usize,
    /// The number of tasks submitted by the test.
    pub tasks: u64,
    /// The last events, oldest first.
    pub lines: Vec<String>,
    /// The command that replays this run.
    pub replay: String,
    /// Whether a second run reproduced the trace. If not, the scenario is nondeterministic and is not shrunk.
    pub replayed: bool,
    /// A smaller run that violates the same invariant, if one was found.
    pub shrunk: Option<Shrunk>,
    /// The files that [`save`](Failure::save) wrote.
    pub saved: Vec<PathBuf>,
    pub(super) records: Records,
    /// The first events that differ between two runs of the seed.
    pub(super) difference: Option<[String; 2]>,
}

/// A minimized run that violates the same invariant as the original.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The changes from the original run.
    pub reduction: Reduction,
    /// The run's options, as `name=value` pairs.
    pub options: String,
    /// The violation's detail in this run.
    pub detail: String,
    /// The number of events.
    pub events: u64,
    /// The number of injected faults.
    pub faults: usize,
    /// The number of tasks submitted by the test.
    pub tasks: u64,
    /// The last events, oldest first.
    pub lines: Vec<String>,
    /// The command that replays this run.
    pub replay: String,
    pub(super) records: Records,
}

/// Trace records, with a `Debug` output that prints only their count.
#[derive(Clone)]
pub(super) struct Records {
    pub(super) last: Vec<Record>,
    /// The events around the operation that a history check blamed.
    pub(super) blamed: Option<Excerpt>,
}

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{} records]", self.last.len())
    }
}

impl Failure {
    /// Renders 90 events as an SVG space-time diagram: those up to the response that a history check blamed,
    /// or else the last. Uses the shrunk run if there is one.
    pub fn picture(&self) -> String {
        let title = format!("seed {} FAILED; violated: {}", self.seed, self.violation.invariant);
        let Records { last, blamed } = self.smallest();
        trace::picture(blamed.as_ref().map_or(last, |excerpt| &excerpt.records), &title, PICTURE_EVENTS)
    }

    /// Returns a ShiViz log. Uses the shrunk run if there is one.
    pub fn shiviz(&self) -> String {
        trace::shiviz(&self.smallest().last)
    }

    /// Writes the diagram and the ShiViz log to `folder`, creating it if needed.
    ///
    /// The files are named after the seed and the invariant. If that name is taken, a hash of the failure is
    /// added, so that the files of another failure are not overwritten.
    ///
    /// # Errors
    ///
    /// Returns the first I/O error. [`saved`](Self::saved) lists the files written before it.
    pub fn save(&mut self, folder: &Path) -> io::Result<()> {
        std::fs::create_dir_all(folder)?;
        let letters = self.violation.invariant.chars().take(NAME_MAX);
        let name: String = letters.map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
        let mut name = format!("seed-{}-{name}", self.seed);
        let picture = self.picture();
        let log = self.shiviz();
        match File::create_new(folder.join(format!("{name}.svg"))) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let mut hash = Fingerprint::default();
                [&self.replay, &picture, &log].iter().for_each(|text| hash.write(text.as_bytes()));
                name += &format!("-{:016x}", hash.finish());
            }
            claimed => drop(claimed?),
        }
        for (extension, text) in [("svg", picture), ("shiviz", log)] {
            let path = folder.join(format!("{name}.{extension}"));
            std::fs::write(&path, text)?;
            self.saved.push(path);
        }
        Ok(())
    }

    fn smallest(&self) -> &Records {
        self.shrunk.as_ref().map_or(&self.records, |shrunk| &shrunk.records)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "simulation FAILED\nseed {} violated an invariant\n", self.seed)?;
        writeln!(f, "  violated  {}", self.violation.invariant)?;
        writeln!(f, "  detail    {}", self.violation.detail)?;
        writeln!(f, "  options   {}", self.options)?;
        writeln!(f, "  size      {} events, {} faults, {} tasks", self.events, self.faults, self.tasks)?;
        writeln!(f, "  replay    {}", self.replay)?;
        if !self.replayed {
            writeln!(f, "  WARNING   the seed did not replay: the scenario is not deterministic")?;
            if let Some([one, other]) = &self.difference {
                writeln!(f, "  the first difference between two runs:\n{one}\n{other}")?;
            }
        }
        if let Some(shrunk) = &self.shrunk {
            writeln!(
                f,
                "\nshrunk to {} events, {} faults, {} tasks",
                shrunk.events, shrunk.faults, shrunk.tasks
            )?;
            writeln!(f, "  detail    {}", shrunk.detail)?;
            writeln!(f, "  options   {}", shrunk.options)?;
            writeln!(f, "  replay    {}", shrunk.replay)?;
        }
        for path in &self.saved {
            writeln!(f, "  saved     {}", path.display())?;
        }
        if let Some(Excerpt { lines, .. }) = &self.smallest().blamed {
            writeln!(f, "\nthe events around the blamed operation (>>>):")?;
            return lines.iter().try_for_each(|line| writeln!(f, "{line}"));
        }
        let lines = self.shrunk.as_ref().map_or(&self.lines, |shrunk| &shrunk.lines);
        writeln!(f, "\nthe last {} events:", lines.len())?;
        lines.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

impl std::error::Error for Failure {}

/// Keeps the diagram readable.
const PICTURE_EVENTS: usize = 90;
/// Keeps a file name within the limits of file systems.
const NAME_MAX: usize = 120;
