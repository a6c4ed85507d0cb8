//! A write-ahead log of several segments, on which every operation was used.

use std::path::Path;

use quorate_core::StoreId;
use quorate_wal::{Config, Log, StreamId};

use crate::{Result, find_file};

const STORE: StoreId = StoreId::new(77);
const TRIMMED: StreamId = StreamId::new(1);
const RESET: StreamId = StreamId::new(2);
const REMOVED: StreamId = StreamId::new(3);

fn payload(index: u64) -> Vec<u8> {
    format!("record-{index};").repeat(index as usize).into_bytes()
}

pub(crate) fn write(data: &Path) -> Result {
    let mut config = Config::with_segment_bytes(64 << 10);
    config.store_id = Some(STORE);
    let mut log = Log::open_with(data.join("wal"), config)?;
    log.append(RESET, 1, b"dropped")?;
    log.append(REMOVED, 1, b"dropped")?;
    log.set_state(TRIMMED, b"replaced")?;
    for index in 1..200 {
        log.append(TRIMMED, index, b"overwritten")?;
        log.commit()?;
        log.truncate(TRIMMED, index)?;
        log.append(TRIMMED, index, &payload(index))?;
    }
    log.remove_prefix(TRIMMED, 10)?;
    log.set_state(TRIMMED, b"state")?;
    log.reset(RESET, 500)?;
    log.append(RESET, 500, &payload(500))?;
    log.remove_stream(REMOVED)?;
    log.commit()?;
    log.write_sealed("snapshot", &payload(7))?;
    log.close()?;
    find_file(&data.join("wal"), ".durable").map(drop)
}
