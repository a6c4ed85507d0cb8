//! Finding damage in an open log, and at its end.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use quorate_wal::disk::{Directory, Disk, File};
use quorate_wal::simulated::CrashFates;
use quorate_wal::{Config, Error, Log, Salvage, SimulatedDisk, StreamId};

const STREAM: StreamId = StreamId::new(1);

fn append(log: &mut Log<impl Disk>, indices: std::ops::Range<u64>) {
    for index in indices {
        log.append(STREAM, index, &[7; 300]).unwrap();
        log.commit().unwrap();
    }
}

fn scrub(log: &Log<SimulatedDisk>) -> Result<(), Error> {
    let mut scrub = log.scrub()?;
    while !scrub.step(700)? {}
    Ok(())
}

#[test]
fn it_finds_each_flipped_bit_that_would_fail_a_restart() {
    let (disk, config) = (SimulatedDisk::new(1), Config::with_segment_bytes(4096));
    let mut log = Log::with_disk(disk.clone(), config.clone()).unwrap();
    append(&mut log, 1..25);
    log.write_sealed("snapshot", &[1; 2000]).unwrap();
    log.mark().unwrap();
    let mut found = 0;
    for name in disk.names() {
        for bit in (0..8 * disk.contents(&name).unwrap().len() as u64).step_by(301) {
            disk.flip_bit(&name, bit);
            if Log::with_disk(disk.fork(2), config.clone())
                .and_then(|log| log.read_sealed("snapshot"))
                .is_err()
            {
                assert!(scrub(&log).is_err_and(|error| error.is_corruption()), "bit {bit} of {name}");
                found += 1;
            }
            disk.flip_bit(&name, bit);
        }
    }
    assert!(found > 200 && scrub(&log).is_ok(), "{found}");
}

#[test]
fn files_that_are_reused_or_removed_meanwhile_raise_no_alarm() {
    let mut log = Log::with_disk(SimulatedDisk::new(1), Config::with_segment_bytes(4096)).unwrap();
    append(&mut log, 1..40);
    log.write_sealed("snapshot", b"old").unwrap();
    let mut scrub = log.scrub().unwrap();
    assert!(!scrub.step(1).unwrap());
    log.remove_sealed("snapshot").unwrap();
    log.remove_prefix(STREAM, 40).unwrap();
    append(&mut log, 40..80);
    assert!(scrub.step(usize::MAX).unwrap());
}

#[test]
fn zeros_over_the_last_commit_and_its_marker_are_damage() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = Log::open(&directory).unwrap();
    append(&mut log, 1..5);
    log.mark().unwrap();
    drop(log);
    let segment = std::fs::File::options().write(true).open(directory.path().join("00000001.segment"));
    segment.unwrap().write_at(&[0; 2048], 1024).unwrap();
    assert!(Log::open(&directory).unwrap_err().is_corruption());
    assert_eq!(Salvage::scan(&Directory::open(&directory).unwrap()).unwrap().damage().len(), 1);
}

#[test]
fn an_abandoned_segment_is_deleted_after_its_records_are_removed() {
    // In the header, and in a record.
    for byte in [20, 1500] {
        let disk = SimulatedDisk::new(1);
        let mut log = Log::with_disk(disk.clone(), Config::default()).unwrap();
        log.set_state(STREAM, b"vote").unwrap();
        append(&mut log, 1..10);
        assert!(disk.flip_bit("00000001.segment", 8 * byte) && scrub(&log).is_err());
        assert!(log.abandon_segment("00000001.segment").unwrap() && !log.abandon_segment("store").unwrap());
        append(&mut log, 10..11);
        log.remove_prefix(STREAM, 10).unwrap();
        log.maintain().unwrap();
        scrub(&log).unwrap();
        disk.crash(CrashFates::LoseAll);
        let log = Log::with_disk(disk.fork(2), Config::default()).unwrap();
        assert_eq!((log.range(STREAM), log.state(STREAM)), (10..11, Some("vote".into())));
    }
}

#[test]
fn a_segment_that_cannot_be_abandoned_on_a_full_disk_takes_more_records() {
    let disk = SimulatedDisk::new(1);
    let mut log = Log::with_disk(disk.clone(), Config::default()).unwrap();
    append(&mut log, 1..10);
    disk.set_capacity(Some(disk.used()));
    assert!(matches!(log.abandon_segment("00000001.segment"), Err(Error::Full { .. })));
    append(&mut log, 10..11);
}

#[test]
#[cfg(unix)]
fn it_does_not_make_the_log_accept_a_copy_of_its_segment() {
    let directory = tempfile::tempdir().unwrap();
    let [segment, copy] = ["00000001.segment", "copy"].map(|name| directory.path().join(name));
    for is_reopened in [false, true] {
        let mut log = Log::open(&directory).unwrap();
        if !is_reopened {
            append(&mut log, 1..5);
        }
        std::fs::copy(&segment, &copy).and_then(|_| std::fs::rename(&copy, &segment)).unwrap();
        assert!(log.scrub().unwrap().step(usize::MAX).unwrap());
        assert!(matches!(
            log.append(STREAM, 5, b"lost").and_then(|()| log.commit()),
            Err(Error::Deleted { .. })
        ));
    }
}

#[test]
fn abandoning_a_segment_lets_a_blocked_compaction_continue() {
    let (disk, idle) = (SimulatedDisk::new(1), StreamId::new(2));
    let mut log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096)).unwrap();
    log.set_state(idle, b"vote").unwrap();
    log.append(idle, 1, &[9; 1000]).and_then(|()| log.commit()).unwrap();
    assert!(disk.flip_bit("00000001.segment", 8 * 1200));
    for index in 1..100 {
        append(&mut log, index..index + 1);
        log.remove_prefix(STREAM, index + 1).unwrap();
    }
    assert!(log.health().is_err());
    assert!(log.abandon_segment("00000001.segment").unwrap());
    log.remove_prefix(idle, 2).unwrap();
    log.maintain().unwrap();
    scrub(&log).unwrap();
}
