use quorate_core::InvalidConfig;
use quorate_sim::seeds::SeedsError;

use crate::report::Report;

/// Why [`Harness::run`](crate::Harness::run) did not pass.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A seed violated a property.
    #[error(transparent)]
    Failed(Box<Report>),
    /// A setting is invalid. Nothing has run.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// A `QUORATE_*` variable is invalid. Nothing has run.
    #[error(transparent)]
    Environment(#[from] SeedsError),
    /// Over half of the runs had no successful call.
    #[error("{runs} of {seeds} runs checked nothing; in the first, {reason}")]
    #[non_exhaustive]
    Inconclusive {
        /// The number of such runs.
        runs: u64,
        /// The number of seeds.
        seeds: u64,
        /// The reason for the lowest of these seeds.
        reason: String,
    },
    /// One variant of the commands or queries failed each time, in at least 20 calls.
    #[error("no {what} succeeded in {calls} calls, so it is untested; one error was: {reason}")]
    #[non_exhaustive]
    Untested {
        /// The variant's name, if it has one, and whether it is a command or a query.
        what: String,
        /// How often it was tried.
        calls: usize,
        /// One call's error.
        reason: String,
    },
}
