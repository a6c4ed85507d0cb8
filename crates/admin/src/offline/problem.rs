//! What can be wrong with files, with its remedy and exit status.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_raft::storage::StorageError;
use quorate_wal::Error as WalError;
use serde_json::{Value, json};

use crate::output::{Report, printable};

/// The value is the exit status. Of several problems, the lowest decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Refused = 1,
    Unknown = 3,
    Damaged = 4,
    NewerFormat = 5,
    WrongPath = 6,
    Io = 7,
    InUse = 8,
    Unchecked = 9,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Unknown => "outcome_unknown",
            Self::Damaged => "damaged",
            Self::NewerFormat => "newer_format",
            Self::WrongPath => "wrong_path",
            Self::Io => "io_error",
            Self::InUse => "in_use",
            Self::Unchecked => "database_not_checked",
        }
    }

    pub(super) fn because(self, message: impl Display) -> Problem {
        let remedy = match self {
            Self::Refused => "run `inspect` on the directory, and check the arguments",
            Self::Unknown => "fix the cause, then repeat the command",
            Self::Damaged => {
                "if a majority works, move this node's log and database away and start it empty; otherwise `recover` \
                 an intact node, or `restore` a backup"
            }
            Self::NewerFormat => "keep the files, and use the release that wrote them",
            Self::WrongPath => "check the path, and that its volume is mounted",
            Self::Io => "check the permissions and the disk, then try again; the data may be intact",
            Self::InUse => "stop the program that has it open",
            Self::Unchecked => {
                "name quorate-kv's store with --store, or check another database with its own tools; if the database \
                 is lost, this node is damaged"
            }
        };
        Problem { kind: self, message: message.to_string(), remedy }
    }
}

#[derive(Clone)]
pub(super) struct Problem {
    pub(super) kind: Kind,
    pub(super) message: String,
    remedy: &'static str,
}

impl Problem {
    pub(super) fn io(path: &Path, error: &io::Error) -> Self {
        let problem = match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
                Kind::WrongPath.because(error)
            }
            ErrorKind::WouldBlock => Kind::InUse.because("it is locked, probably by a running node"),
            _ => Kind::Io.because(error),
        };
        problem.at(path.display())
    }

    pub(super) fn at(self, place: impl Display) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }

    pub(super) fn remedy(self, remedy: &'static str) -> Self {
        Self { remedy, ..self }
    }

    pub(super) fn text(&self) -> String {
        format!(
            "{}: {}\n  remedy: {}\n",
            self.kind.name().replace('_', " "),
            printable(&self.message),
            self.remedy
        )
    }

    pub(super) fn json(&self) -> Value {
        json!({ "kind": self.kind.name(), "message": self.message, "remedy": self.remedy })
    }

    /// Prints it on standard error, as the reason why a command has ended.
    pub(super) fn report(self) -> Report {
        eprint!("error: {}", self.text());
        let mut report = Report::error(&self.message, self.kind as u8);
        report.json["result"] = self.kind.name().into();
        report.json["problems"] = json!([self.json()]);
        report
    }
}

impl From<WalError> for Problem {
    fn from(error: WalError) -> Self {
        // The advice that follows is for the log's own callers.
        let text = error.to_string();
        let what = text.split("; no").next().unwrap_or_default();
        match error {
            WalError::Version { .. } => Kind::NewerFormat.because(what),
            WalError::Foreign { .. } | WalError::SegmentTwice { .. } => {
                Kind::WrongPath.because(what).remedy("move the stray file out of the directory")
            }
            _ if error.is_corruption() => Kind::Damaged.because(what),
            _ => Kind::Io.because(what),
        }
    }
}

impl From<StorageError> for Problem {
    fn from(error: StorageError) -> Self {
        match &error {
            StorageError::Damaged(what) | StorageError::Failed(what) if error.is_corruption() => {
                Kind::Damaged.because(what)
            }
            StorageError::Damaged(what) => Kind::NewerFormat.because(what),
            StorageError::Unavailable(what) if *what == WalError::Locked.to_string() => {
                Kind::InUse.because(what)
            }
            StorageError::Failed(what) => Kind::Io.because(what),
            _ => Kind::Io.because(error),
        }
    }
}
