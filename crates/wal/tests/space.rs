//! Bounds on the space that the log copies, keeps and preallocates.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on stops where it stands")]

use std::io;

use quorate_wal::disk::{Claim, Disk, Open};
use quorate_wal::simulated::SimulatedFile;
use quorate_wal::{Config, Error, Log, SimulatedDisk, StreamId};

const A: StreamId = StreamId::new(1);
const B: StreamId = StreamId::new(2);

/// The number of the newest segment, from the headers.
fn newest_segment(disk: &SimulatedDisk) -> u32 {
    let segments = disk.names().into_iter().filter(|name| name.ends_with(".segment"));
    let number = |name: String| u32::from_le_bytes(disk.contents(&name).unwrap()[32..36].try_into().unwrap());
    segments.map(number).max().unwrap()
}

#[test]
fn states_that_fill_segments_are_not_copied_for_ever() {
    let disk = SimulatedDisk::new(1);
    let config = Config::with_segment_bytes(64 << 10);
    let mut log = Log::with_disk(disk.clone(), config.clone()).unwrap();
    for stream in 0..2000 {
        log.set_state(StreamId::new(100 + stream), &[1; 50]).unwrap();
        if stream % 100 == 0 {
            log.commit().unwrap();
        }
    }
    log.commit().unwrap();
    let before = newest_segment(&disk);
    let rounds = 2000;
    for index in 1..=rounds {
        log.append(A, index, &[1; 20]).unwrap();
        log.remove_prefix(A, index).unwrap();
        log.commit().unwrap();
    }
    // A round is a record, a removal and a group header; the states are copied when as much is dead.
    let written = u64::from(newest_segment(&disk) - before) << 16;
    assert!(written <= 3 * rounds * (48 + 28 + 56), "{written} bytes were written");
    assert!(log.disk_bytes() <= 2 * 2000 * 78 + 6 * (64 << 10), "{} bytes", log.disk_bytes());
    drop(log);
    let log = Log::with_disk(disk, config).unwrap();
    assert!((0..2000).all(|stream| log.state(StreamId::new(100 + stream)).unwrap()[..] == [1; 50]));
}

#[test]
fn a_few_states_do_not_pin_the_oldest_segment() {
    let disk = SimulatedDisk::new(1);
    let mut log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096)).unwrap();
    for stream in 100..120 {
        log.set_state(StreamId::new(stream), &[1; 50]).unwrap();
    }
    for index in 1..500 {
        log.append(A, index, &[1; 100]).unwrap();
        log.remove_prefix(A, index).unwrap();
        log.commit().unwrap();
        assert!(log.disk_bytes() <= 6 * 4096, "{} bytes at {index}", log.disk_bytes());
    }
    drop(log);
    let log = Log::with_disk(disk, Config::with_segment_bytes(4096)).unwrap();
    assert_eq!((100..120).filter(|stream| log.state(StreamId::new(*stream)).is_some()).count(), 20);
}

#[test]
fn removing_a_prefix_takes_time_in_proportion_to_the_removed_records() {
    // With a cost that grows with what stays, this would copy a hundred gigabytes.
    let records = 150_000;
    let mut log = Log::with_disk(SimulatedDisk::new(1), Config::default()).unwrap();
    for index in 1..=records {
        log.append(A, index, b"x").unwrap();
    }
    log.commit().unwrap();
    for before in 2..=records {
        log.remove_prefix(A, before).unwrap();
    }
    log.commit().unwrap();
    assert_eq!(log.range(A), records..records + 1);
    assert_eq!(&log.read(A, 0, u64::MAX, 1).unwrap()[0].1[..], b"x");
}

#[test]
fn retrying_a_commit_on_a_full_disk_stages_nothing_more() {
    let disk = SimulatedDisk::new(1);
    let config = Config { spare_segments: 0, ..Config::with_segment_bytes(64 << 10) };
    let mut log = Log::with_disk(disk.clone(), config.clone()).unwrap();
    let records = 1500;
    for index in 1..records {
        log.append(A, index, &[1; 200]).unwrap();
        log.append(B, index, &[2; 200]).unwrap();
        if index % 300 == 0 {
            log.commit().unwrap();
        }
    }
    log.commit().unwrap();
    disk.set_capacity(Some(disk.used()));
    log.remove_prefix(A, records).unwrap();
    let next = (records..)
        .find(|index| {
            log.append(B, *index, &[3; 500]).unwrap();
            match log.commit() {
                Ok(()) => false,
                Err(Error::Full { .. }) => true,
                Err(error) => panic!("{error}"),
            }
        })
        .unwrap();
    let staged = log.staged_bytes();
    for _ in 0..20 {
        assert!(matches!(log.commit(), Err(Error::Full { .. })));
        assert_eq!(log.staged_bytes(), staged);
    }
    disk.set_capacity(None);
    log.commit().unwrap();
    assert_eq!(log.staged_bytes(), 0);
    drop(log);
    assert_eq!(Log::with_disk(disk, config).unwrap().range(B), 1..next + 1);
}

/// A simulated disk on which the log prepares its segments on another thread.
#[derive(Clone)]
pub(crate) struct Concurrent(pub(crate) SimulatedDisk);

impl Disk for Concurrent {
    type File = SimulatedFile;

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn open(&self, name: &str, open: Open) -> io::Result<SimulatedFile> {
        self.0.open(name, open)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.0.sync_directory()
    }

    fn claim(&self) -> io::Result<Claim> {
        self.0.claim()
    }

    fn concurrent(&self) -> bool {
        true
    }
}

/// Syncs until `done` holds. Each sync polls the preparing thread.
fn sync_until(log: &mut Log<Concurrent>, mut done: impl FnMut() -> bool) {
    for _ in 0..3_000_000 {
        log.sync().unwrap();
        if done() {
            return;
        }
        std::thread::yield_now();
    }
    panic!("the preparing thread gets nowhere");
}

/// Mebibytes of all segments; `None` while one is being written.
fn segments_mib(disk: &SimulatedDisk) -> Option<u64> {
    let whole = disk.names().iter().all(|name| !name.ends_with(".new"));
    whole.then_some(disk.used() >> 20)
}

#[test]
fn preparation_continues_after_a_record_with_its_own_segment() {
    const RESERVE: u64 = 16;
    let disk = SimulatedDisk::new(1);
    let config = Config { segment_bytes: 16 << 20, record_bytes_max: 10 << 20, ..Config::default() };
    let mut log = Log::with_disk(Concurrent(disk.clone()), config).unwrap();
    // Filling over half of the first segment starts the preparation of the second, of 4 MiB. The next record
    // does not fit in that.
    log.append(A, 1, &vec![1; 600 << 10]).unwrap();
    log.commit().unwrap();
    log.append(A, 2, &vec![2; 5 << 20]).unwrap();
    log.commit().unwrap();
    sync_until(&mut log, || segments_mib(&disk) == Some(1 + 16 + RESERVE));
    log.append(A, 3, &vec![3; 5 << 20]).unwrap();
    log.commit().unwrap();
    sync_until(&mut log, || segments_mib(&disk) == Some(1 + 16 + RESERVE + 16));
    let before = disk.names();
    log.append(A, 4, &vec![4; 10 << 20]).unwrap();
    log.commit().unwrap();
    let head =
        before.iter().filter_map(|name| disk.contents(name)).find(|bytes| bytes[32..36] == [3, 0, 0, 0]);
    assert!(head.is_some(), "the segment was there already");
}

#[test]
fn a_failed_sync_in_the_preparing_thread_stops_the_log_at_the_next_write() {
    let disk = SimulatedDisk::new(1);
    let mut log = Log::with_disk(Concurrent(disk.clone()), Config::default()).unwrap();
    log.append(A, 1, &vec![1; 600 << 10]).unwrap();
    log.write().unwrap();
    disk.fail_next_directory_sync();
    log.sync().unwrap();
    let failed = (2..1_000_000).find_map(|index| {
        log.sync().unwrap();
        std::thread::yield_now();
        log.append(A, index, b"").unwrap();
        log.write().err()
    });
    assert!(matches!(failed, Some(Error::Write { action: "prepare", .. })), "{failed:?}");
    assert!(matches!(log.write(), Err(Error::Failed)));
}

#[test]
fn shrinking_frees_the_files_of_a_larger_segment_size() {
    let disk = SimulatedDisk::new(1);
    let mut log = Log::with_disk(disk.clone(), Config::with_segment_bytes(1 << 20)).unwrap();
    log.append(A, 1, b"old").and_then(|()| log.close()).unwrap();
    let mut log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096)).unwrap();
    log.shrink().unwrap();
    log.append(A, 2, b"new").unwrap();
    log.remove_prefix(A, 2).and_then(|()| log.close()).unwrap();
    assert!(disk.names().iter().all(|name| disk.contents(name).unwrap().len() <= 4096));
    assert_eq!(Log::with_disk(disk, Config::with_segment_bytes(4096)).unwrap().range(A), 2..3);
}

#[test]
fn segments_on_demand_follow_the_live_records_and_take_a_larger_record() {
    let disk = SimulatedDisk::new(1);
    let open = || {
        let mut log = Log::with_disk(disk.clone(), Config::default()).unwrap();
        log.grow_segments_on_demand().unwrap();
        log
    };
    let largest = || disk.names().iter().map(|name| disk.contents(name).unwrap().len()).max().unwrap();
    let record = vec![1; 512 << 10];
    let mut log = open();
    for index in 1..=50 {
        log.append(A, index, &record).unwrap();
        log.remove_prefix(A, index.saturating_sub(4).max(1)).unwrap();
        log.commit().unwrap();
    }
    assert!(disk.used() <= 20 << 20, "{} bytes", disk.used());

    log.append(B, 1, &vec![2; 6 << 20]).unwrap();
    log.commit().unwrap();
    drop(log);
    let mut log = open();
    assert_eq!(log.read(B, 1, 2, usize::MAX).unwrap()[0].1.len(), 6 << 20);

    for index in 51..=130 {
        log.append(A, index, &record).unwrap();
        log.commit().unwrap();
    }
    assert_eq!(largest(), 16 << 20);
}

/// A log whose segments have grown to hold 56 records of 1 MiB.
fn after_burst(disk: &SimulatedDisk) -> Log<SimulatedDisk> {
    let mut log = Log::with_disk(disk.clone(), Config::default()).unwrap();
    log.grow_segments_on_demand().unwrap();
    for index in 1..=56 {
        log.append(A, index, &vec![index as u8; 1 << 20]).unwrap();
        log.commit().unwrap();
    }
    log
}

#[test]
fn segments_on_demand_shrink_after_a_burst_and_keep_the_live_records() {
    let disk = SimulatedDisk::new(1);
    let mut log = after_burst(&disk);
    assert!(!log.can_shrink(), "the records are live");
    log.remove_prefix(A, 52).unwrap();
    log.commit().unwrap();
    assert!(disk.used() >= 48 << 20, "{} bytes", disk.used());

    for _ in 0..2 {
        assert!(log.can_shrink());
        log.maintain().unwrap();
    }
    assert!(!log.can_shrink());
    assert!(disk.used() <= 17 << 20, "{} bytes", disk.used());
    drop(log);
    let log = Log::with_disk(disk, Config::default()).unwrap();
    let records = log.read(A, 0, u64::MAX, usize::MAX).unwrap();
    assert_eq!(Vec::from_iter(records.iter().map(|(_, payload)| payload[0])), [52, 53, 54, 55, 56]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_crash_or_a_full_disk_during_a_shrink_loses_nothing() {
    let base = SimulatedDisk::new(1);
    drop(after_burst(&base));
    let mut has_failed = false;
    for step in 0..24 {
        let disk = base.fork(step);
        let mut log = Log::with_disk(disk.clone(), Config::default()).unwrap();
        log.grow_segments_on_demand().unwrap();
        log.remove_prefix(A, 48).unwrap();
        log.commit().unwrap();
        match step {
            0 => disk.set_capacity(Some(disk.used())),
            _ => disk.stop_after(disk.operations() + step * 2),
        }
        for _ in 0..5 {
            has_failed |= log.maintain().is_err();
        }
        drop(log);
        disk.set_capacity(None);
        disk.restart();
        let log = Log::with_disk(disk, Config::default()).unwrap();
        let records = log.read(A, 0, u64::MAX, usize::MAX).unwrap();
        assert_eq!(Vec::from_iter(records.iter().map(|(_, payload)| payload[0])), Vec::from_iter(48..=56));
    }
    assert!(has_failed, "no fault has hit the shrink");
}
