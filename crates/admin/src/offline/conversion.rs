//! `convert`: brings a stopped Raft group from format 1 into the current format.

use std::path::PathBuf;

use quorate_raft::NodeId;
use quorate_raft::recovery::{Conversion, ConvertError, convert_format_1};
use quorate_wal::disk::Directory;
use serde_json::json;

use super::change::{confirm, open};
use super::directory::Findings;
use super::problem::{Kind, Problem};
use crate::arguments::Source;
use crate::output::Report;

pub(super) fn convert(members: &[(NodeId, PathBuf)], group: u64, yes: bool) -> Result<Report, Problem> {
    // The findings keep each directory locked while the operator decides.
    let mut verified = Vec::new();
    for (node, path) in members {
        let findings = Findings::of(&Source { path: path.clone(), store: None }, group, true)?;
        findings.fault().map_or(Ok(()), Err)?;
        if !findings.groups.contains_key(&group) {
            let problem = Kind::Refused.because(format_args!("the log has no group {group}"));
            return Err(problem.at(path.display()).remedy("choose a --group that `inspect` lists"));
        }
        verified.push((*node, findings));
    }
    eprintln!(
        "This converts group {group} from format 1. It keeps each acknowledged write, and cannot be undone."
    );
    eprintln!("Stop all members first. One that is not named must start again on an empty directory.");
    confirm(yes)?;

    let mut storages = Vec::new();
    for (node, findings) in verified {
        let log = findings.log.clone();
        drop(findings);
        let disk = Directory::open(&log).map_err(|error| Problem::io(&log, &error))?;
        storages.push((node, open(&disk)?.group(group)));
    }
    let Conversion { converted, absent, .. } = convert_format_1(storages).map_err(failed)?;
    let [converted, absent] =
        [converted, absent].map(|nodes| Vec::from_iter(nodes.iter().map(NodeId::to_string)));
    let mut text = if converted.is_empty() {
        "these nodes need no conversion\n".to_owned()
    } else {
        format!("converted: {}; start all named nodes\n", converted.join(", "))
    };
    if !converted.is_empty() && !absent.is_empty() {
        text += &format!("start these members on empty directories: {}\n", absent.join(", "));
    }
    let json = json!({ "result": "done", "problems": [], "converted": converted, "absent": absent });
    Ok(Report { text, json, status: 0 })
}

fn failed(error: ConvertError) -> Problem {
    match error {
        ConvertError::Storage(_) => Kind::Unknown.because(error),
        _ => Kind::Refused.because(error),
    }
}
