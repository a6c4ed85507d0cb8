//! Spreads the leaders of busy ranges, by their load instead of their number.

use std::collections::BTreeMap;

use quorate_partition::{NodeId, Operation, Partition};

use crate::state::metadata::Metadata;

/// At most `batch` transfers. Each leaves both nodes with clearly less load than the old leader had, so noise
/// causes none.
pub(super) fn spread(
    metadata: &Metadata,
    busy: &[(&Partition, u64)],
    is_able: impl Fn(&Partition) -> bool,
    batch: usize,
) -> Vec<Operation> {
    let mut led = BTreeMap::<NodeId, u64>::new();
    busy.iter().for_each(|(partition, load)| *led.entry(partition.replicas()[0]).or_default() += load);
    let mut movable = Vec::from_iter(busy.iter().filter(|(partition, _)| is_able(partition)));
    let next = || {
        let load_of = |node: &NodeId| led.get(node).copied().unwrap_or(0);
        let options = movable.iter().enumerate().filter_map(|(index, (partition, load))| {
            let (leader, followers) = partition.replicas().split_first()?;
            let fit = followers.iter().filter(|node| metadata.stays(**node) && metadata.answers(**node));
            let to = fit.min_by_key(|node| load_of(node))?;
            let gain = load_of(leader).checked_sub(load_of(to) + load + load / 2)?;
            Some((gain, index, *to))
        });
        let (_, index, to) = options.max()?;
        let (partition, load) = movable.swap_remove(index);
        *led.entry(partition.replicas()[0]).or_default() -= load;
        *led.entry(to).or_default() += load;
        Some(Operation::TransferLeadership { partition: partition.id(), to })
    };
    std::iter::from_fn(next).take(batch).collect()
}
