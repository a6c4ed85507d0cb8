//! Replica placement: the strategies that give each key its preference list.

use std::cmp::Reverse;

use quorate_core::internal::splitmix;
use quorate_core::{NodeId, Placement};
use quorate_storage::Key;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::member::Member;

/// Replica placement: chooses the members that hold a key. It must be deterministic and the same on all
/// nodes.
///
/// A closure with the arguments of [`place`](Strategy::place) implements this trait. A strategy with a lookup
/// table rebuilds it in [`prepare`](Strategy::prepare); [`Placed`] does that for rings and slot tables.
#[doc(alias("replica placement", "partitioner"))]
pub trait Strategy: Send + Sync + 'static {
    /// Appends `count` distinct members to `owners` in preference order, or all members if there are fewer.
    /// The caller ignores non-members and duplicates. Missing replicas count as unavailable for `Quorum` and
    /// `All`.
    fn place(&self, key: &Key, members: &[Member], count: usize, owners: &mut Vec<NodeId>);

    /// Announces the member lists that later calls will use: the current one and, during a change, the new
    /// one.
    fn prepare(&mut self, members: &[Member], next: Option<&[Member]>) {
        let _ = (members, next);
    }

    /// Clones the strategy, so that nodes can be cloned.
    fn boxed(&self) -> Box<dyn Strategy>;
}

impl<F> Strategy for F
where
    F: Fn(&Key, &[Member], usize, &mut Vec<NodeId>) + Clone + Send + Sync + 'static,
{
    fn place(&self, key: &Key, members: &[Member], count: usize, owners: &mut Vec<NodeId>) {
        self(key, members, count, owners);
    }

    fn boxed(&self) -> Box<dyn Strategy> {
        Box::new(self.clone())
    }
}

impl Clone for Box<dyn Strategy> {
    fn clone(&self) -> Self {
        (**self).boxed()
    }
}

impl std::fmt::Debug for dyn Strategy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Strategy")
    }
}

/// Adapts a [`Placement`], such as a consistent hash ring from `quorate-ring`. It is rebuilt when the members
/// change.
///
/// ```
/// use quorate_quorum::{Config, NodeId, View};
/// use quorate_quorum::view::Member;
/// use quorate_quorum::view::Placed;
/// use quorate_ring::Ring;
/// let members = (1..=5).map(|node| Member::new(NodeId::new(node)));
/// let mut config = Config::new(NodeId::new(1), View::new(3, members));
/// config.strategy = Box::new(Placed::by(|members: &[Member]| {
///     Ring::new(members.iter().map(|member| member.node))
///         .expect("each member is named once")
/// }));
/// ```
#[doc(alias = "consistent hashing")]
#[derive(Clone, Debug)]
pub struct Placed<F, P> {
    build: F,
    /// The placements of the current members and, during a change, of the new ones.
    built: Vec<(Vec<Member>, P)>,
}

impl<F, P> Placed<F, P>
where
    F: Fn(&[Member]) -> P,
{
    /// Creates the strategy. `build` must give the same placement on all nodes.
    pub const fn by(build: F) -> Self {
        Self { build, built: Vec::new() }
    }
}

impl<F, P> Strategy for Placed<F, P>
where
    F: Fn(&[Member]) -> P + Clone + Send + Sync + 'static,
    P: Placement + Clone + 'static,
{
    fn place(&self, key: &Key, members: &[Member], count: usize, owners: &mut Vec<NodeId>) {
        let placement = match &self.built[..] {
            [(_, only)] => Some(only),
            both => both.iter().find(|(known, _)| known == members).map(|(_, placement)| placement),
        };
        if let Some(placement) = placement {
            placement.owners_into(&key.bytes, count, owners);
        }
    }

    fn prepare(&mut self, members: &[Member], next: Option<&[Member]>) {
        let sets = [Some(members), next].into_iter().flatten();
        self.built = sets.map(|members| (members.to_vec(), (self.build)(members))).collect();
    }

    fn boxed(&self) -> Box<dyn Strategy> {
        Box::new(self.clone())
    }
}

/// Rendezvous hashing (Thaler and Ravishankar 1998) that spreads replicas over zones first, then over hosts.
///
/// Adding or removing a member moves only the keys that it replicates. Each lookup hashes all members, so use
/// a ring for more than a few hundred.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ZonedRendezvous;

impl Strategy for ZonedRendezvous {
    fn place(&self, key: &Key, members: &[Member], count: usize, owners: &mut Vec<NodeId>) {
        if members.len() <= count && members.len() <= 1 {
            return owners.extend(members.iter().map(|member| member.node));
        }
        let hash = xxh3_64_with_seed(&key.bytes, u64::from(key.keyspace.get()));
        // A member's rank: the replicas in its zone, whether its host has one, and then its score.
        let rank = |member: &Member| {
            (0_usize, false, Reverse(splitmix(hash ^ splitmix(member.node.get()))), member.node)
        };
        let mut ranked: Vec<_> = members.iter().map(|member| (rank(member), member)).collect();
        for _ in 0..count {
            let Some(best) = (0..ranked.len()).min_by_key(|at| ranked[*at].0) else { return };
            let (_, taken) = ranked.swap_remove(best);
            owners.push(taken.node);
            for ((in_zone, is_on_host, ..), member) in &mut ranked {
                *in_zone += usize::from(member.zone == taken.zone);
                *is_on_host |= member.host == taken.host;
            }
        }
    }

    fn boxed(&self) -> Box<dyn Strategy> {
        Box::new(*self)
    }
}
