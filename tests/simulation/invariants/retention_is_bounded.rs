use quorate_raft::status::Event;
use quorate_sim::World;
use quorate_sim::world::Step;

use crate::raft::{Host, Seen, seen};

/// A compaction keeps no more entries and bytes behind its snapshot than the config allows. The size of
/// the entries that were applied before a restart is unknown, so only their number counts. The files of
/// old snapshots do not pile up.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    move |world, step| {
        if !seen(world, step).iter().any(|seen| matches!(seen, Seen::Told(Event::Compacted { .. }))) {
            return Ok(());
        }
        let Some(host) = step.node.and_then(|node| world.node(node)) else { return Ok(()) };
        let (log, config) = (host.memory(), &host.options().config);
        let (entries, bytes) =
            (log.snapshot.index - log.before.index, log.bytes(host.first_to_apply..=log.snapshot.index));
        if entries > config.snapshot_keep_entries || config.snapshot_keep_bytes.is_some_and(|max| bytes > max)
        {
            return Err(format!(
                "{entries} entries with {bytes} bytes stay behind the snapshot at {}",
                log.snapshot
            ));
        }
        match host.stored_streams() {
            ..=STREAMS_MAX => Ok(()),
            streams => Err(format!("the files of {streams} snapshots are on disk")),
        }
    }
}

/// Old files are removed in the background, and crashes or a stalled disk interrupt that.
const STREAMS_MAX: usize = 30;
