//! The commands that work on a stopped node's files and on backups.

mod backup;
mod change;
mod conversion;
mod deletion;
mod describe;
mod directory;
mod folder;
mod leaderless;
mod list;
mod lock;
mod manifest;
mod problem;
mod progress;
mod service;
mod store;
mod survivors;

use std::path::PathBuf;
use std::process::ExitCode;

use quorate_raft::NodeId;

use self::backup::AnyBackup;
use self::change::{Consent, Skip};
use self::directory::{Findings, log_in};
use self::problem::{Kind, Problem};
use crate::arguments::{Arguments, OfflineCommand, Source};
use crate::kind::Kind as ServiceKind;
use crate::output::Report;

pub(crate) fn run(command: &OfflineCommand, arguments: &Arguments) -> ExitCode {
    let group = arguments.group();
    let (result, has_effect) = match command {
        OfflineCommand::Verify(source) => (examine(source, arguments, true), false),
        OfflineCommand::Inspect(source) => (examine(source, arguments, false), false),
        OfflineCommand::Restore { backup, directory, node: None, yes } => {
            (folder::stage(backup, directory, *yes), true)
        }
        OfflineCommand::Restore { backup, directory, node: Some(node), yes } => {
            (change::restore(backup, directory, arguments, *node, *yes), true)
        }
        OfflineCommand::DeleteService { path, force, yes } => {
            (deletion::delete(path, arguments.service(), *force, *yes), true)
        }
        OfflineCommand::Clone { source, new_name, yes } => {
            (change::clone(source, group, *new_name, *yes), true)
        }
        OfflineCommand::Recover { source, survivors, node, yes } => {
            (recover_all_or_one(source, survivors, arguments, *node, *yes), true)
        }
        OfflineCommand::Convert { members, yes } => (conversion::convert(members, group, *yes), true),
        OfflineCommand::Rejoin { source, options } => {
            (change::rejoin(source, options.recovered, options.yes), true)
        }
        OfflineCommand::RejoinService { path, options } => {
            (deletion::rejoin(path, arguments.service(), options.recovered, Consent::new(options.yes)), true)
        }
        OfflineCommand::Skip { source, index, force, yes } => {
            (recover(source, arguments, None, Some(Skip { index: *index, is_forced: *force }), *yes), true)
        }
    };
    result.unwrap_or_else(Problem::report).print(arguments.json, if has_effect { 3 } else { 1 })
}

fn examine(source: &Source, arguments: &Arguments, verify: bool) -> Result<Report, Problem> {
    let path = &source.path;
    if path.is_file() {
        if source.store.is_some() {
            return Err(Kind::WrongPath.because("--store needs a log's directory, but the path is a file"));
        }
        return Ok(describe::backup(path, &AnyBackup::verify(path)?));
    }
    if folder::is_backup(path) {
        return Ok(folder::examine(path, verify));
    }
    let log = log_in(path)?;
    let is_of_one_group = match arguments.service() {
        _ if source.store.is_some() || arguments.has_group() => true,
        Some(name) => service::kind_of(&log, name) == ServiceKind::Group,
        None => service::markers(&log).is_empty(),
    };
    let findings = if is_of_one_group {
        Findings::of(source, arguments.group(), verify)?
    } else {
        Findings::of_node(path, arguments.service(), verify)?
    };
    Ok(describe::directory(&findings, verify))
}

/// Recovers all services of a `Cluster`'s node, unless an option names one group.
fn recover_all_or_one(
    source: &Source,
    survivors: &[PathBuf],
    arguments: &Arguments,
    node: Option<NodeId>,
    yes: bool,
) -> Result<Report, Problem> {
    let names_one =
        arguments.service().is_some() || arguments.has_group() || node.is_some() || source.store.is_some();
    if !names_one && !service::markers(&log_in(&source.path)?).is_empty() {
        return survivors::recover(&source.path, survivors, yes);
    }
    if !survivors.is_empty() {
        let problem = Kind::Refused.because("--survivors is for all services of a `Cluster`'s node");
        return Err(
            problem.remedy("name a node's directory, and leave out --service, QUORATE_SERVICE and --group")
        );
    }
    recover(source, arguments, node, None, yes)
}

/// Recovers the group that records the members of the named service.
fn recover(
    source: &Source,
    arguments: &Arguments,
    node: Option<NodeId>,
    skip: Option<Skip>,
    yes: bool,
) -> Result<Report, Problem> {
    let Some(name) = arguments.service() else {
        return change::recover(source, arguments.group(), node, skip, Consent::new(yes));
    };
    let group = match service::kind_of(&log_in(&source.path)?, name) {
        ServiceKind::Group => arguments.group(),
        _ if skip.is_some() => {
            let problem = Kind::Refused.because(format_args!("no command of `{name}` stops a whole node"));
            return Err(
                problem.remedy("for a range, start the nodes, and run `sharded recover RANGE --skip INDEX`")
            );
        }
        ServiceKind::Sharded => Findings::of_log(&source.path, false)?.metadata_group(),
        ServiceKind::Leaderless => return Ok(deletion::needs_no_recovery(name)),
    };
    change::recover(source, group, node, skip, Consent::new(yes))
}
