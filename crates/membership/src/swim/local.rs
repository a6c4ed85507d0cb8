use std::collections::VecDeque;

use bytes::Bytes;

use super::packet::{Claim, Update, Version};
use crate::Member;

/// The local node's own record, and the rules for answering claims about it.
#[derive(Clone, Debug)]
pub(super) struct Local {
    pub(super) member: Member,
    pub(super) version: Version,
    pub(super) role: Role,
    /// Other processes with this node's ID, each with the generation at which this one superseded it.
    superseded: VecDeque<(u32, u64)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Role {
    Active,
    /// Another running process holds the node ID. This one only follows the cluster through full syncs.
    Passive,
    Left,
}

/// What a claim about the local node calls for.
pub(super) enum Reaction {
    None,
    /// The claim is outdated, so its sender has missed the local record.
    Repeat,
    /// The version was raised above a suspicion or verdict.
    Refute,
    /// The version was raised above another process's.
    Supersede,
    /// The node became passive because of this process.
    Yield(Member),
}

impl Local {
    pub(super) fn new(member: Member, process: u32) -> Self {
        let version = Version { generation: 0, process, incarnation: 0 };
        Self { member, version, role: Role::Active, superseded: VecDeque::new() }
    }

    pub(super) fn update(&self) -> Update {
        let claim = if self.role == Role::Left { Claim::Left } else { Claim::Alive(self.member.clone()) };
        Update { node: self.member.id, version: self.version, claim }
    }

    /// Returns whether the metadata changed.
    pub(super) fn set_metadata(&mut self, metadata: Bytes) -> bool {
        let is_change = self.role != Role::Left && self.member.encoded != metadata;
        if is_change {
            self.member = Member::new(self.member.id, self.member.address.clone(), metadata);
            self.raise_above(self.version);
        }
        is_change
    }

    pub(super) fn leave(&mut self) {
        self.role = Role::Left;
        self.raise_above(self.version);
    }

    pub(super) fn react(&mut self, update: &Update) -> Reaction {
        let is_alive = matches!(update.claim, Claim::Alive(_));
        if self.role == Role::Left || (is_alive && update.version == self.version) {
            Reaction::None
        } else if update.version < self.version {
            if is_alive { Reaction::None } else { Reaction::Repeat }
        } else if update.version.process == self.version.process {
            self.raise_above(update.version);
            Reaction::Refute
        } else {
            self.react_to_other_process(update)
        }
    }

    /// Notes the process that held the node ID when this one joined, so that it keeps the ID if it is still
    /// running.
    pub(super) fn note_predecessor(&mut self, version: Version) {
        if version.process != self.version.process {
            self.superseded.retain(|(process, _)| *process != version.process);
            self.superseded.truncate(SUPERSEDED_MAX - 1);
            self.superseded.push_front((version.process, version.generation));
        }
    }

    fn react_to_other_process(&mut self, update: &Update) -> Reaction {
        let Version { process, generation, .. } = update.version;
        // Only a running process raises its generation after it was superseded.
        let is_running = self.superseded.iter().any(|seen| seen.0 == process && seen.1 < generation);
        match &update.claim {
            Claim::Alive(other) if is_running && self.role == Role::Active => {
                self.role = Role::Passive;
                Reaction::Yield(other.clone())
            }
            Claim::Alive(_) | Claim::Suspect { .. } if is_running => Reaction::None,
            _ => {
                self.note_predecessor(update.version);
                self.version.generation = generation.saturating_add(1);
                self.role = Role::Active;
                Reaction::Supersede
            }
        }
    }

    fn raise_above(&mut self, version: Version) {
        self.version.generation = version.generation;
        self.version.incarnation = version.incarnation.saturating_add(1);
    }
}

const SUPERSEDED_MAX: usize = 8;
