//! What a directory must know about each kind of service, even in a build that lacks the kind's feature.

use quorate_operator::layout::{LEADERLESS_KIND, SHARDED_KIND};

/// How a kind of service keeps its data.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Kind {
    /// The method that starts it. The directory's markers store this name.
    pub(super) name: &'static str,
    /// Whether it keeps data in the node's log, which then records the node's ID.
    pub(super) uses_log: bool,
    /// Whether it also owns the Raft groups above its first.
    pub(super) has_many_groups: bool,
    pub(super) naming: Naming,
}

/// What a service's name identifies.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Naming {
    /// Its data and its peers.
    Everywhere,
    /// Only its files. Under another name, the service would join the same peers without its data.
    Files,
    /// Nothing, so the name may change.
    Label,
}

impl Kind {
    pub(super) const KV: Self = Self::one_group("kv");
    pub(super) const RAFT: Self = Self::one_group("raft");
    pub(super) const DISCOVERY: Self = Self::one_group("discovery");
    pub(super) const SHARDED: Self =
        Self { name: SHARDED_KIND, uses_log: true, has_many_groups: true, naming: Naming::Label };
    pub(super) const QUORUM: Self =
        Self { name: LEADERLESS_KIND, uses_log: false, has_many_groups: false, naming: Naming::Files };

    /// The kind that a marker names. That of a later release counts as one Raft group, which makes no
    /// exception.
    pub(super) fn named(name: &str) -> Self {
        let known = [Self::KV, Self::RAFT, Self::DISCOVERY, Self::SHARDED, Self::QUORUM];
        known.into_iter().find(|kind| kind.name == name).unwrap_or(Self::one_group("unknown"))
    }

    const fn one_group(name: &'static str) -> Self {
        Self { name, uses_log: true, has_many_groups: false, naming: Naming::Everywhere }
    }
}

/// Where one service keeps its data.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) kind: Kind,
    /// Its Raft group, or the first of its groups.
    pub(super) group: Option<u64>,
}

impl Layout {
    pub(super) fn owns(self, group: u64) -> bool {
        self.group.is_some_and(|first| first == group || (self.kind.has_many_groups && first < group))
    }
}
