use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::reduction::Reduction;
use crate::trace::{self, Record};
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
pub(super) struct Records(pub(super) Vec<Record>);

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{} records]", self.0.len())
    }
}

impl Failure {
    /// Renders the last 90 events as an SVG space-time diagram. Uses the shrunk run if there is one.
    pub fn picture(&self) -> String {
        let title = format!("seed {}: {}", self.seed, self.violation.invariant);
        trace::picture(self.smallest(), &title, PICTURE_EVENTS)
    }

    /// Returns a ShiViz log. Uses the shrunk run if there is one.
    pub fn shiviz(&self) -> String {
        trace::shiviz(self.smallest())
    }

    /// Writes the diagram and the ShiViz log to `folder`, creating it if needed.
    ///
    /// The files are named after the seed and the invariant, and overwrite files of the same name.
    ///
    /// # Errors
    ///
    /// Returns the first I/O error. [`saved`](Self::saved) lists the files written before it.
    pub fn save(&mut self, folder: &Path) -> io::Result<()> {
        std::fs::create_dir_all(folder)?;
        let name: String = self
            .violation
            .invariant
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
            .collect();
        for (extension, text) in [("svg", self.picture()), ("shiviz", self.shiviz())] {
            let path = folder.join(format!("seed-{}-{name}.{extension}", self.seed));
            std::fs::write(&path, text)?;
            self.saved.push(path);
        }
        Ok(())
    }

    fn smallest(&self) -> &[Record] {
        &self.shrunk.as_ref().map_or(&self.records, |shrunk| &shrunk.records).0
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {} broke a promise\n", self.seed)?;
        writeln!(f, "  violated  {}", self.violation.invariant)?;
        writeln!(f, "  detail    {}", self.violation.detail)?;
        writeln!(f, "  options   {}", self.options)?;
        writeln!(f, "  size      {} events, {} faults, {} tasks", self.events, self.faults, self.tasks)?;
        writeln!(f, "  replay    {}", self.replay)?;
        if !self.replayed {
            writeln!(f, "  WARNING   the seed did not replay: the scenario is not deterministic")?;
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
        let lines = self.shrunk.as_ref().map_or(&self.lines, |shrunk| &shrunk.lines);
        writeln!(f, "\nthe last {} events:", lines.len())?;
        lines.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

impl std::error::Error for Failure {}

/// Keeps the diagram readable.
const PICTURE_EVENTS: usize = 90;
