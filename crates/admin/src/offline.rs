//! The commands that work on a stopped node's files and on backups.

mod backup;
mod change;
mod describe;
mod directory;
mod overlay;
mod problem;
mod progress;
mod service;
mod store;

use std::process::ExitCode;

use self::backup::Backup;
use self::change::Skip;
use self::directory::Findings;
use self::problem::{Kind, Problem};
use crate::arguments::{Arguments, OfflineCommand, Source};
use crate::output::Report;

pub(crate) fn run(command: &OfflineCommand, arguments: &Arguments) -> ExitCode {
    let group = arguments.group();
    let (result, has_effect) = match command {
        OfflineCommand::Verify(source) => (examine(source, group, true), false),
        OfflineCommand::Inspect(source) => (examine(source, group, false), false),
        OfflineCommand::Restore { backup, directory, node, yes } => {
            (change::restore(backup, directory, arguments, *node, *yes), true)
        }
        OfflineCommand::DeleteService { path, force, yes } => {
            (service::delete(path, arguments.service(), *force, *yes), true)
        }
        OfflineCommand::Clone { source, new_name, yes } => {
            (change::clone(source, group, *new_name, *yes), true)
        }
        OfflineCommand::Recover { source, node, yes } => {
            (change::recover(source, group, *node, None, *yes), true)
        }
        OfflineCommand::Rejoin { source, recovered, yes, .. } => {
            (change::rejoin(source, *recovered, *yes), true)
        }
        OfflineCommand::Skip { source, index, force, yes } => (
            change::recover(source, group, None, Some(Skip { index: *index, is_forced: *force }), *yes),
            true,
        ),
    };
    result.unwrap_or_else(Problem::report).print(arguments.json, if has_effect { 3 } else { 1 })
}

fn examine(source: &Source, group: u64, verify: bool) -> Result<Report, Problem> {
    if !source.path.is_file() {
        return Ok(describe::directory(&Findings::of(source, group, verify)?, verify));
    }
    if source.store.is_some() {
        return Err(Kind::WrongPath.because("--store needs a log's directory, but the path is a file"));
    }
    Ok(describe::backup(&source.path, &Backup::verify(&source.path)?))
}
