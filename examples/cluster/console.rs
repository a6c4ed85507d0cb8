//! Console output.

use std::fmt::Display;
use std::io::{Write as _, stdout};

/// Lines on the standard output, for people and scripts.
#[derive(Clone, Debug, Default)]
pub struct Console {
    silent: bool,
}

impl Console {
    /// Creates a console that prints nothing.
    pub fn silent() -> Self {
        Self { silent: true }
    }

    /// Prints a line. Ignores write errors, because the reader may have closed the pipe.
    pub fn line(&self, line: impl Display) {
        if !self.silent {
            let mut out = stdout().lock();
            let _ = writeln!(out, "{line}").and_then(|()| out.flush());
        }
    }
}
