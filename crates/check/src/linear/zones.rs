use super::super::history::Operation;
use super::super::model::{Access, Model};
use super::super::value::Value;
use super::intern::Interner;
use super::prepare::{Item, Prepared};
use super::search::{Progress, Search};
use super::{Verdict, Violation};

/// A write and the reads of what it wrote. All of them have to follow one another without another write in
/// between, so what matters of a cluster is the first of its ends and the last of its beginnings (Gibbons and
/// Korach 1997, section 4).
#[derive(Clone, Copy, Default)]
struct Cluster {
    write: Option<usize>,
    /// The first end, and whose it is.
    finish: (u64, usize),
    /// The last beginning, and whose it is.
    start: (u64, usize),
    reads: u32,
    /// The read that returned first.
    first_read: (u64, usize),
}

impl Cluster {
    /// A forward zone: the value must have been held from `finish` to `start`. The others can happen at one
    /// moment of the operations' common time.
    fn is_forward(&self) -> bool {
        self.finish.0 < self.start.0
    }

    /// The operations that show why it lies where it does.
    fn core(&self) -> impl Iterator<Item = usize> + use<> {
        [self.write, Some(self.finish.1), Some(self.start.1)].into_iter().flatten().filter(|id| *id != NOBODY)
    }
}

/// Decides a history of reads and writes in which no value is written twice: an order, or a few operations
/// that have none. `None` if the history is of another kind.
///
/// Costs O(n log n) time for n operations, and memory for one number an operation.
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
        finish: (u64::MAX, NOBODY),
        start: (0, NOBODY),
        reads: 0,
        first_read: (u64::MAX, NOBODY),
    };
    states.number(model.initial());
    let mut clusters = vec![Cluster { write: Some(NOBODY), finish: (0, NOBODY), ..blank }];
    let mut members = Vec::with_capacity(ids.len());
    for &id in ids {
        let operation = &history[id];
        let output = operation.output();
        let (state, is_write) = match model.access(&operation.call, output) {
            Access::Write(state) => (state, true),
            Access::Read(state) if output.is_some() => (state, false),
            _ if output.is_none() && model.effect(&operation.call, None) == super::super::Effect::Observe => {
                continue;
            }
            _ => return None,
        };
        let number = states.number(state);
        if number as usize == clusters.len() {
            clusters.push(blank);
        }
        let cluster = &mut clusters[number as usize];
        // Moment zero belongs to the initial value.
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
        if cluster.start.1 == NOBODY || begin > cluster.start.0 {
            cluster.start = (begin, id);
        }
        members.push((number, id));
    }
    Some((clusters, members))
}

/// Whether the cluster can be omitted: its write is unknown and was never read.
fn is_void<I, O>(history: &[Operation<I, O>], cluster: &Cluster) -> bool {
    cluster.reads == 0
        && cluster.write.is_none_or(|write| write == NOBODY || history[write].returned().is_none())
}

fn conflict<I, O>(history: &[Operation<I, O>], clusters: &[Cluster]) -> Option<Vec<usize>> {
    let mut zones = Vec::new();
    for cluster in clusters {
        if is_void(history, cluster) {
            continue;
        }
        let (first_end, reader) = cluster.first_read;
        match cluster.write {
            None => return Some(vec![reader]),
            Some(write) if write != NOBODY && first_end < history[write].invoked + 1 => {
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

/// The order of all operations. Forward zones follow one another as they lie; another zone comes after those
/// that end before its operations have all begun.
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
    members.retain(|(cluster, _)| !is_void(history, &clusters[*cluster as usize]));
    members.sort_by_cached_key(|(cluster, id)| {
        let zone = &clusters[*cluster as usize];
        (places[*cluster as usize], *cluster, zone.write != Some(*id), history[*id].invoked, *id)
    });
    members.into_iter().map(|(_, id)| id).collect()
}

/// The violation that the few operations of `core` show, at the first return by which they have no order.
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
    let broken_by = |end: u64| {
        let items = Item::until(history, &core, end);
        let mut search = Search::new(model, history, Prepared::new(model, history, &items));
        (search.run(SEARCH_MAX, usize::MAX) == Progress::Stuck).then(|| search.longest().0)
    };
    let place = returns.partition_point(|(end, _)| broken_by(*end).is_none());
    let (end, blocked) = returns.get(place).or(returns.last()).copied().unwrap_or_default();
    // More than a search takes in, or a model whose claims contradict each other; the operations stand for themselves.
    let mut longest = broken_by(end).unwrap_or_else(|| core.clone());
    longest.retain(|id| *id != blocked);
    Verdict::Violated(Violation { key, longest, blocked })
}

/// The search limit for finding the longest valid order of a few operations.
const SEARCH_MAX: u64 = 100_000;
const NOBODY: usize = usize::MAX;
