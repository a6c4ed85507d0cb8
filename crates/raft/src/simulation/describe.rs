//! Messages in words, for the report of a simulation.

use quorate_transport::Incoming;

use crate::client::{self, CLIENT_PROTOCOL, FEED_PROTOCOL};
use crate::node::links::RAFT_PROTOCOL;
use crate::types::envelope::{Contents, Control, Envelope};
use crate::types::message::Payload;

/// Describes a message or call in one line. `None` if it is not one of this crate's.
pub fn describe_message(message: &Incoming) -> Option<String> {
    match message.protocol {
        RAFT_PROTOCOL => Some(match Envelope::decode(message.body.clone()).ok()?.0 {
            Contents::Raft(_, message) => format!("{} (term {})", payload(&message.payload), message.term),
            Contents::Control(_, message) => format!("{} (term {})", control(&message.control), message.term),
        }),
        CLIENT_PROTOCOL | FEED_PROTOCOL => client::describe(message.body.clone(), false).ok(),
        _ => None,
    }
}

/// Describes the answer to a client's call in one line. `None` for any other answer.
pub fn describe_answer(answer: &Incoming) -> Option<String> {
    match answer.protocol {
        CLIENT_PROTOCOL | FEED_PROTOCOL => client::describe(answer.body.clone(), true).ok(),
        _ => None,
    }
}

fn payload(payload: &Payload) -> String {
    let vote = |granted: &bool| if *granted { "granted" } else { "refused" };
    match payload {
        Payload::PreVote { last } => format!("PreVote, log ends at {}", last.index),
        Payload::PreVoteReply { granted, .. } => format!("PreVote {}", vote(granted)),
        Payload::Vote { last } => format!("RequestVote, log ends at {}", last.index),
        Payload::VoteReply { granted } => format!("Vote {}", vote(granted)),
        Payload::Append { previous, commit, entries } => {
            let first = previous.index.saturating_add(1);
            let last = previous.index.saturating_add(entries.len() as u64);
            match entries.len() {
                0 => format!("AppendEntries probe after {}, commit {commit}", previous.index),
                1 => format!("AppendEntries {first}, commit {commit}"),
                _ => format!("AppendEntries {first} to {last}, commit {commit}"),
            }
        }
        Payload::AppendAccepted { matched } => format!("AppendAccepted up to {matched}"),
        Payload::AppendRejected { previous, .. } => format!("AppendRejected after {previous}"),
        Payload::Commit { id } => format!("Commit up to {}", id.index),
        Payload::Heartbeat { commit, .. } => format!("Heartbeat, commit {}", commit.index),
        Payload::HeartbeatReply { last, .. } => format!("HeartbeatReply, log ends at {last}"),
        Payload::Snapshot { meta, total, offset, data } => {
            format!(
                "InstallSnapshot of index {}, {} of {total} bytes at {offset}",
                meta.last.index,
                data.len()
            )
        }
        Payload::SnapshotReply { last, progress } => {
            format!("Snapshot of index {}: {progress:?}", last.index)
        }
        Payload::Forward { commands, .. } => format!("Forward {} command(s)", commands.len()),
        Payload::Forwarded { first: Some(index), .. } => format!("Forward accepted at {index}"),
        Payload::Forwarded { first: None, .. } => "Forward refused".to_owned(),
        Payload::ReadIndex { .. } => "ReadIndex".to_owned(),
        Payload::ReadIndexReply { index: Some(index), .. } => format!("ReadIndex is {index}"),
        Payload::ReadIndexReply { index: None, .. } => "ReadIndex refused".to_owned(),
    }
}

fn control(control: &Control) -> String {
    match control {
        Control::Hello(hello) => if hello.is_reply { "HelloReply" } else { "Hello" }.to_owned(),
        Control::Query { .. } => "QueryMembers".to_owned(),
        Control::Report { .. } => "ReportMembers".to_owned(),
        Control::Configure(_) => "ChangeMembers".to_owned(),
        Control::Transfer(to) => format!("TransferLeadership to node {to}"),
        Control::Vocabulary { is_reply, .. } => {
            if *is_reply { "VocabularyReply" } else { "Vocabulary" }.to_owned()
        }
        Control::LeaseRead { .. } => "LeaseRead".to_owned(),
        Control::Digest(index, _) => format!("Digest of index {index}"),
        other => format!("{other:?}"),
    }
}
