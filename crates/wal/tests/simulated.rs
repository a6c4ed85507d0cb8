//! The simulated disk's faults: each has its documented effect once, and the log detects it where that is
//! possible.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on stops where it stands")]

use quorate_wal::disk::{Disk, File, Open};
use quorate_wal::simulated::{Chances, CrashFates};
use quorate_wal::{Config, Error, Log, SimulatedDisk, StreamId};

const A: StreamId = StreamId::new(1);

fn open(disk: &SimulatedDisk) -> Result<Log<SimulatedDisk>, Error> {
    Log::with_disk(disk.clone(), Config::with_segment_bytes(4096))
}

/// The records of the stream, as far as it says that it has them.
fn records(log: &Log<SimulatedDisk>) -> Vec<(u64, Vec<u8>)> {
    let range = log.range(A);
    let found = log.read(A, range.start, range.end, usize::MAX).unwrap();
    assert_eq!(found.len() as u64, range.end - range.start);
    found.into_iter().map(|(index, bytes)| (index, bytes.to_vec())).collect()
}

/// How many bits differ.
fn distance(a: &[u8], b: &[u8]) -> u32 {
    assert_eq!(a.len(), b.len());
    a.iter().zip(b).map(|(a, b)| (a ^ b).count_ones()).sum()
}

#[test]
fn bit_rot_permanently_flips_one_bit_of_a_named_file() {
    for seed in 0..50 {
        let disk = SimulatedDisk::new(seed);
        disk.put("a", &[0x5a; 700]);
        disk.put("b", &[0xa5; 300]);
        let (name, bit) = disk.rot(|name| name == "b").unwrap();
        assert_eq!(name, "b");
        let rotten = disk.contents("b").unwrap();
        assert_eq!(distance(&rotten, &[0xa5; 300]), 1, "seed {seed}");
        assert_eq!(rotten[(bit / 8) as usize], 0xa5 ^ (1 << (bit % 8)), "seed {seed}");
        assert_eq!(disk.contents("a").unwrap(), [0x5a; 700]);
        disk.crash(CrashFates::LoseAll);
        assert_eq!(disk.contents("b").unwrap(), rotten, "it is durable");
    }
}

#[test]
fn bit_rot_reaches_every_file_and_is_determined_by_the_seed() {
    let places = |seed| {
        let disk = SimulatedDisk::new(seed);
        disk.put("a", &[0; 100]);
        disk.put("b", &[0; 100]);
        (0..64).map(|_| disk.rot(|_| true).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(places(7), places(7));
    assert_ne!(places(7), places(8));
    for name in ["a", "b"] {
        assert!(places(7).iter().any(|(rotten, _)| rotten == name), "{name} never rots");
    }
}

#[test]
fn bit_rot_needs_a_non_empty_file() {
    let disk = SimulatedDisk::new(1);
    assert_eq!(disk.rot(|_| true), None);
    disk.put("empty", &[]);
    disk.put("full", &[1]);
    assert_eq!(disk.rot(|name| name == "empty"), None);
    assert_eq!(disk.rot(|_| false), None);
    assert_eq!(disk.contents("full").unwrap(), [1]);
}

#[test]
fn a_log_never_returns_corrupt_records() {
    let payload = |index: u64| vec![index as u8; 200];
    let mut refused = 0;
    for seed in 0..200 {
        let disk = SimulatedDisk::new(seed);
        let mut log = open(&disk).unwrap();
        for index in 1..40 {
            log.append(A, index, &payload(index)).unwrap();
            log.commit().unwrap();
        }
        log.close().unwrap();
        disk.rot(|name| name.ends_with(".segment")).unwrap();
        match open(&disk) {
            Err(_) => refused += 1,
            Ok(log) => {
                assert_eq!(log.range(A), 1..40, "seed {seed}");
                for (index, bytes) in records(&log) {
                    assert_eq!(bytes, payload(index), "seed {seed}, {index}");
                }
            }
        }
    }
    assert!(refused > 100, "only {refused} of 200 were found out");
}

#[test]
fn a_misdirected_write_lands_sectors_away_once() {
    for seed in 0..50 {
        let disk = SimulatedDisk::new(seed);
        disk.put("file", &[0; 8 * 512]);
        let file = disk.open("file", Open::Existing).unwrap();
        disk.misdirect_next_write();
        file.write_at(&[1; 512], 2 * 512).unwrap();
        let bytes = disk.contents("file").unwrap();
        assert_eq!(bytes.len(), 8 * 512, "within the file's length");
        assert_eq!(bytes.iter().filter(|byte| **byte == 1).count(), 512, "all of it, once");
        let place = bytes.iter().position(|byte| *byte == 1).unwrap();
        assert_ne!(place, 2 * 512, "seed {seed}: somewhere else");
        assert_eq!(place % 512, 0, "seed {seed}: whole sectors away");
        file.write_at(&[2; 512], 2 * 512).unwrap();
        assert_eq!(disk.contents("file").unwrap()[2 * 512..3 * 512], [2; 512], "the next one is true");
    }
}

#[test]
fn a_misdirected_write_without_another_target_lands_correctly() {
    let disk = SimulatedDisk::new(1);
    disk.put("short", &[0; 600]);
    let file = disk.open("short", Open::Existing).unwrap();
    disk.misdirect_next_write();
    file.write_at(&[1; 500], 50).unwrap();
    let mut expected = [0; 600];
    expected[50..550].fill(1);
    assert_eq!(disk.contents("short").unwrap(), expected);
}

#[test]
fn a_log_never_returns_data_that_a_misdirected_write_destroyed() {
    let payload = |index: u64| vec![index as u8; 150];
    for seed in 0..200 {
        let disk = SimulatedDisk::new(seed);
        let mut log = open(&disk).unwrap();
        for index in 1..30 {
            if index == 5 + seed % 20 {
                disk.misdirect_next_write();
            }
            log.append(A, index, &payload(index)).unwrap();
            log.commit().unwrap();
        }
        drop(log);
        disk.crash(CrashFates::KeepAll);
        // The log may refuse to open or end before the hole, but the records that it returns must be correct.
        if let Ok(log) = open(&disk) {
            for (index, bytes) in records(&log) {
                assert_eq!(bytes, payload(index), "seed {seed}, {index}");
            }
        }
    }
}

#[test]
fn a_skipped_sync_is_made_up_for_by_the_next() {
    let disk = SimulatedDisk::new(1);
    let file = disk.open("file", Open::Empty).unwrap();
    disk.sync_directory().unwrap();
    let lies = |true_sync_after: bool| {
        let disk = disk.fork(2);
        let file = disk.open("file", Open::Existing).unwrap();
        file.write_at(b"kept", 0).unwrap();
        disk.lie_about_next_sync();
        file.sync().unwrap();
        if true_sync_after {
            file.sync().unwrap();
        }
        disk.crash(CrashFates::LoseAll);
        disk.contents("file").unwrap()
    };
    drop(file);
    assert_eq!(lies(false), b"", "what it said was durable is gone");
    assert_eq!(lies(true), b"kept");
}

#[test]
fn a_skipped_sync_loses_acknowledged_records() {
    let disk = SimulatedDisk::new(1);
    let mut log = open(&disk).unwrap();
    log.append(A, 1, b"kept").unwrap();
    log.commit().unwrap();
    disk.lie_about_next_sync();
    log.append(A, 2, b"lost").unwrap();
    log.commit().unwrap();
    drop(log);
    disk.crash(CrashFates::LoseAll);
    assert_eq!(open(&disk).unwrap().range(A), 1..2);
}

#[test]
fn full_probabilities_fail_every_operation_and_zero_ones_none() {
    let failing = |chances| {
        let disk = SimulatedDisk::new(3);
        let file = disk.open("a", Open::Empty).unwrap();
        disk.set_chances(chances);
        let written = file.write_at(&[7; 600], 0).is_err();
        let synced = file.sync().is_err();
        let named = disk.rename("a", "b").is_err() || disk.sync_directory().is_err();
        disk.set_chances(Chances::none());
        disk.crash(CrashFates::LoseAll);
        let kept = ["a", "b"].iter().filter_map(|name| disk.contents(name)).any(|bytes| bytes == [7; 600]);
        (written, synced, named, kept)
    };
    let none = Chances::none();
    assert_eq!(failing(none), (false, false, false, true));
    assert_eq!(failing(Chances { full: 1_000_000, ..none }), (true, false, false, false));
    assert_eq!(failing(Chances { lying_syncs: 1_000_000, ..none }), (false, false, false, false));
    let (written, synced, named, _) = failing(Chances { failures: 1_000_000, ..none });
    assert!(written && synced && named);
    assert!(none != Chances { failures: 1, ..none } && !none.may_fail());
}

#[test]
fn an_overwrite_succeeds_on_a_full_disk() {
    let disk = SimulatedDisk::new(3);
    let file = disk.open("a", Open::Empty).unwrap();
    file.write_at(&[7; 600], 0).unwrap();
    disk.set_chances(Chances { full: 1_000_000, ..Chances::none() });
    file.write_at(&[8; 600], 0).unwrap();
    assert!(file.write_at(&[9; 1], 600).is_err());
}

/// Earlier commits survive any failed operation, and the log reports the failure.
#[test]
fn acknowledged_records_survive_random_disk_failures() {
    let mut failed = 0;
    for seed in 0..200 {
        let disk = SimulatedDisk::new(seed);
        let mut log = open(&disk).unwrap();
        disk.set_chances(Chances { failures: 30_000, full: 30_000, ..Chances::none() });
        let mut acknowledged = 0;
        for index in 1..=60 {
            let done = log.append(A, index, &[index as u8; 200]).and_then(|_| log.commit());
            if done.is_err() {
                failed += 1;
                break;
            }
            acknowledged = index;
        }
        disk.set_chances(Chances::none());
        drop(log);
        disk.crash(CrashFates::Random);
        let found = records(&open(&disk).unwrap());
        assert!(found.len() as u64 >= acknowledged, "seed {seed}: {} of {acknowledged}", found.len());
        assert!(found.iter().all(|(index, bytes)| *bytes == [*index as u8; 200]), "seed {seed}");
    }
    assert!(failed > 100, "{failed} runs failed");
}

#[test]
fn a_crash_never_gives_a_renamed_files_name_to_an_older_file() {
    for seed in 0..64 {
        let disk = SimulatedDisk::new(seed);
        disk.put("temporary", b"old");
        let file = disk.open("temporary", Open::Empty).unwrap();
        file.write_at(b"new", 0).unwrap();
        file.sync().unwrap();
        disk.rename("temporary", "final").unwrap();
        disk.crash(CrashFates::Random);
        assert_ne!(disk.contents("final"), Some(b"old".to_vec()));
    }
}
