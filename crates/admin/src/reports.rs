//! The results that a sharded service and a leaderless store have in common.

use std::path::Path;

use quorate_raft::NodeId;
use serde_json::{Value, json};

use crate::Failure;
use crate::output::{Report, or_dash, printable, table};

/// A node of a service that has no fixed voters.
pub(crate) struct Member {
    pub(crate) id: NodeId,
    pub(crate) address: Option<String>,
    /// `member`, `joining` or `leaving`.
    pub(crate) role: &'static str,
    pub(crate) is_unreachable: bool,
}

pub(crate) fn members(members: &[Member]) -> Report {
    let row = |member: &Member| {
        let notes = if member.is_unreachable { "unreachable" } else { "" };
        [member.id.to_string(), or_dash(member.address.as_ref()), member.role.to_owned(), notes.to_owned()]
    };
    let object = |member: &Member| {
        json!({
            "id": member.id.to_string(), "address": member.address, "role": member.role,
            "unreachable": member.is_unreachable,
        })
    };
    Report {
        text: table(["ID", "ADDRESS", "ROLE", "NOTES"], members.iter().map(row)),
        json: json!({ "members": Value::from_iter(members.iter().map(object)) }),
        status: 0,
    }
}

pub(crate) fn backup(file: &Path) -> Result<Report, Failure> {
    let bytes = file.metadata()?.len();
    Ok(Report {
        text: format!("wrote {bytes} bytes to {}\n", printable(&file.to_string_lossy())),
        json: json!({ "file": file.to_string_lossy(), "bytes": bytes }),
        status: 0,
    })
}
