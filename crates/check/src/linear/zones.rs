use super::super::history::Operation;
use super::super::model::{Access, Model};
use super::super::value::Value;
use super::intern::Interner;
use super::prepare::{Item, Prepared};
use super::search::{Progress, Search};
use super::{Verdict, Violation};

/// A write and the reads of its value. No other write can come between them, so only the cluster's earliest
/// response and latest invocation matter (Gibbons and Korach 1997, section 4).
#[derive(Clone, Copy, Default)]
struct Cluster {
    write: Option<usize>,
    /// The time and operation of the earliest response.
    finish: (u64, usize),
    /// The time and operation of the latest invocation.
    start: (u64, usize),
    reads: u32,
    /// The read that returned first.
    first_read: (u64, usize),
}

impl Cluster {
    /// Whether this is a forward zone: the register must hold the value from `finish` to `start`. In a
    /// backward zone, all operations overlap and can be linearized at one instant.
    fn is_forward(&self) -> bool {
        self.finish.0 < self.start.0
    }

    /// The operations that determine the zone's bounds.
    fn core(&self) -> impl Iterator<Item = usize> + use<> {
        [self.write, Some(self.finish.1), Some(self.start.1)].into_iter().flatten().filter(|id| *id != NONE)
    }
}

/// Decides a history of reads and unique writes. Returns an order, or a few operations that have none.
/// Returns `None` for any other kind of history.
///
/// For n operations, this takes O(n log n) time and O(n) memory.
pub(super) fn decide<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    ids: &[usize],
) -> Option<Result<Vec<usize>, Vec<usize>>> {
    let (clusters, members) = gather(model, history, ids)?;
    Some(match conflict(history, &clusters) {
        Some(core) => Err(core),
        None => Ok(arrange(history, &clusters, members)),
    })
}

type Members = Vec<(u32, usize)>;

fn gather<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    ids: &[usize],
) -> Option<(Vec<Cluster>, Members)> {
    let mut states = Interner::new();
    let blank = Cluster {
        write: None,
        finish: (u64::MAX, NONE),
        start: (0, NONE),
        reads: 0,
        first_read: (u64::MAX, NONE),
    };
    states.number(model.initial());
    let mut clusters = vec![Cluster { write: Some(NONE), finish: (0, NONE), ..blank }];
    let mut members = Vec::with_capacity(ids.len());
    for &id in ids {
        let operation = &history[id];
        let output = operation.output();
        let (state, is_write) = match model.access(&operation.call, output) {
            Access::Write(state) => (state, true),
            Access::Read(state) if output.is_some() => (state, false),
            _ if output.is_none() && model.effect(&operation.call, None) == crate::model::Effect::Observe => {
                continue;
            }
            _ => return None,
        };
        let number = states.number(state);
        if number as usize == clusters.len() {
            clusters.push(blank);
        }
        let cluster = &mut clusters[number as usize];
        // Time 0 is reserved for the initial value.
        let begin = operation.invoked.checked_add(1)?;
        let end = match operation.returned() {
            Some(at) => at.max(operation.invoked).checked_add(1)?,
            None => u64::MAX,
        };
        if is_write {
            if cluster.write.is_some() {
                return None;
            }
            cluster.write = Some(id);
        } else {
            cluster.reads += 1;
            cluster.first_read = cluster.first_read.min((end, id));
        }
        cluster.finish = cluster.finish.min((end, id));
        if cluster.start.1 == NONE || begin > cluster.start.0 {
            cluster.start = (begin, id);
        }
        members.push((number, id));
    }
    Some((clusters, members))
}

/// Whether the cluster can be omitted: its write is unknown and was never read.
fn is_omittable<I, O>(history: &[Operation<I, O>], cluster: &Cluster) -> bool {
    cluster.reads == 0
        && cluster.write.is_none_or(|write| write == NONE || history[write].returned().is_none())
}

fn conflict<I, O>(history: &[Operation<I, O>], clusters: &[Cluster]) -> Option<Vec<usize>> {
    let mut zones = Vec::new();
    for cluster in clusters {
        if is_omittable(history, cluster) {
            continue;
        }
        let (first_end, reader) = cluster.first_read;
        match cluster.write {
            None => return Some(vec![reader]),
            Some(write) if write != NONE && first_end < history[write].invoked + 1 => {
                return Some(vec![write, reader]);
            }
            Some(_) => zones.push(cluster),
        }
    }
    let mut forward: Vec<&Cluster> = zones.iter().copied().filter(|zone| zone.is_forward()).collect();
    forward.sort_unstable_by_key(|zone| (zone.finish.0, zone.start.0));
    for pair in forward.windows(2) {
        if pair[1].finish.0 < pair[0].start.0 {
            return Some(pair[0].core().chain(pair[1].core()).collect());
        }
    }
    for zone in zones.iter().filter(|zone| !zone.is_forward()) {
        let before = forward.partition_point(|other| other.finish.0 < zone.start.0);
        let Some(around) = before.checked_sub(1).map(|index| forward[index]) else { continue };
        if zone.finish.0 < around.start.0 {
            return Some(zone.core().chain(around.core()).collect());
        }
    }
    None
}

/// Orders all operations. Forward zones are in time order. A backward zone follows the forward zones whose
/// earliest response precedes its latest invocation.
fn arrange<I, O>(history: &[Operation<I, O>], clusters: &[Cluster], mut members: Members) -> Vec<usize> {
    let mut forward: Vec<u64> =
        clusters.iter().filter(|zone| zone.is_forward()).map(|zone| zone.finish.0).collect();
    forward.sort_unstable();
    let places: Vec<(usize, bool, u64)> = clusters
        .iter()
        .map(|zone| {
            if zone.is_forward() {
                (forward.partition_point(|finish| *finish < zone.finish.0), true, 0)
            } else {
                (forward.partition_point(|finish| *finish < zone.start.0), false, zone.start.0)
            }
        })
        .collect();
    members.retain(|(cluster, _)| !is_omittable(history, &clusters[*cluster as usize]));
    members.sort_by_cached_key(|(cluster, id)| {
        let zone = &clusters[*cluster as usize];
        (places[*cluster as usize], *cluster, zone.write != Some(*id), history[*id].invoked, *id)
    });
    members.into_iter().map(|(_, id)| id).collect()
}

/// Builds the violation for the conflicting operations in `core`. It blames the first response that leaves
/// them no order.
pub(super) fn violation<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    key: Value,
    mut core: Vec<usize>,
) -> Verdict {
    core.sort_unstable();
    core.dedup();
    let mut returns: Vec<(u64, usize)> =
        core.iter().filter_map(|id| Some((history[*id].returned()?, *id))).collect();
    returns.sort_unstable();
    let refuted_by = |end: u64| {
        let items = Item::until(history, &core, end);
        let mut search = Search::new(model, history, Prepared::new(model, history, &items));
        (search.run(SEARCH_MAX, usize::MAX) == Progress::Stuck).then(|| search.longest().0)
    };
    let place = returns.partition_point(|(end, _)| refuted_by(*end).is_none());
    let (end, blocked) = returns.get(place).or(returns.last()).copied().unwrap_or_default();
    // If the search gives up, or the model's hints are inconsistent, report the conflicting operations as
    // they are.
    let mut longest = refuted_by(end).unwrap_or_else(|| core.clone());
    longest.retain(|id| *id != blocked);
    Verdict::Violated(Violation { key, longest, blocked })
}

/// The search limit for finding the longest valid order of a few operations.
const SEARCH_MAX: u64 = 100_000;
const NONE: usize = usize::MAX;
