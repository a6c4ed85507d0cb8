//! A log on a full disk opens, closes and frees space.
#![allow(clippy::unwrap_used, reason = "test code")]

use quorate_core::Rng;
use quorate_wal::disk::Disk;
use quorate_wal::simulated::{CrashFates, Tear};
use quorate_wal::{Config, Error, Log, SimulatedDisk, StreamId};

use crate::oracle::{Change, Model, contents};
use crate::space::Concurrent;

const A: StreamId = StreamId::new(1);
const SEGMENT: u64 = 4096;

fn config() -> Config {
    Config::with_segment_bytes(SEGMENT as u32)
}

fn disk_of(bytes: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(bytes);
    disk.set_capacity(Some(bytes));
    disk
}

fn open(disk: &SimulatedDisk) -> Log<SimulatedDisk> {
    Log::with_disk(disk.clone(), config()).unwrap()
}

/// Appends to streams `1..=streams` in turn until the disk is full. Returns the number of successful commits.
fn fill<D: Disk>(log: &mut Log<D>, streams: u64, bytes: usize) -> u64 {
    let full = (0..10_000).find(|count| {
        let stream = StreamId::new(1 + count % streams);
        log.append(stream, log.range(stream).end.max(1), &vec![*count as u8; bytes]).unwrap();
        log.commit().inspect_err(|error| assert!(matches!(error, Error::Full { .. }), "{error}")).is_err()
    });
    full.expect("the disk never filled up")
}

#[test]
fn each_kind_of_removal_frees_a_full_disk_repeatedly() {
    for segments in [2, 3, 8] {
        for bytes in (0..=1024).step_by(64) {
            let disk = disk_of(segments * SEGMENT + 100);
            let mut log = open(&disk);
            for round in 0..8 {
                let context = format!("{segments} segments, records of {bytes} bytes, round {round}");
                assert!(fill(&mut log, 1, bytes) >= 2 * (segments - 1), "{context}");
                if round >= 4 {
                    disk.crash(CrashFates::Random);
                    log = open(&disk);
                }
                match round % 4 {
                    0 => log.remove_prefix(A, log.range(A).end).unwrap(),
                    1 => log.truncate(A, log.range(A).start).unwrap(),
                    2 => log.reset(A, 7).unwrap(),
                    _ => log.remove_stream(A).unwrap(),
                }
                log.commit().expect(&context);
                let crashed = disk.fork(round);
                crashed.crash(CrashFates::LoseAll);
                assert!(open(&crashed).range(A).is_empty(), "{context}");
            }
        }
    }
}

#[test]
fn removing_one_of_several_interleaved_streams_frees_space() {
    for streams in [2, 3] {
        let disk = disk_of(12 * SEGMENT);
        let mut log = open(&disk);
        let capacity = fill(&mut log, streams, 300);
        log.remove_stream(A).unwrap();
        let expected = contents(&log).unwrap();
        log.commit().unwrap();
        assert_eq!(contents(&open(&disk.fork(0))).unwrap(), expected);
        assert!(fill(&mut log, 1, 300) >= capacity / streams / 2);
    }
}

#[test]
fn a_disk_smaller_than_one_default_segment_is_freed() {
    fn check(disk: impl Disk) {
        let mut log = Log::with_disk(disk, Config::default()).unwrap();
        for _ in 0..4 {
            assert!(fill(&mut log, 1, 100_000) >= 30);
            log.remove_prefix(A, log.range(A).end - 2).unwrap();
            log.commit().unwrap();
        }
    }
    check(disk_of(12 << 20));
    check(Concurrent(disk_of(12 << 20)));
}

#[test]
fn a_full_log_reopens_any_number_of_times() {
    let disk = disk_of(5 * SEGMENT);
    let committed = fill(&mut open(&disk), 1, 800);
    for _ in 0..200 {
        let mut log = open(&disk);
        assert_eq!(log.range(A), 1..committed + 1);
        log.commit().unwrap();
        log.close().unwrap();
    }
    let mut log = open(&disk);
    log.remove_prefix(A, committed / 2).unwrap();
    log.close().unwrap();
    assert_eq!(open(&disk).range(A), committed / 2..committed + 1);
}

#[test]
fn a_crash_while_the_reserve_is_in_use_does_not_lose_it() {
    for seed in 0..200 {
        let disk = disk_of(5 * SEGMENT).fork(seed);
        let mut log = open(&disk);
        for _ in 0..3 {
            fill(&mut log, 1, 400);
            log.remove_prefix(A, log.range(A).end).unwrap();
            log.write().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            disk.crash(CrashFates::Random);
            // Another program takes whatever became free.
            disk.set_capacity(Some(0));
            log = open(&disk);
        }
    }
}

#[test]
fn removals_are_accepted_when_the_disk_and_the_stage_are_full() {
    let mut log = Log::with_disk(disk_of(5 * SEGMENT), Config { stage_bytes_max: 2048, ..config() }).unwrap();
    fill(&mut log, 1, 400);
    while log.append(A, log.range(A).end, b"").is_ok() {}
    log.remove_prefix(A, log.range(A).end).unwrap();
    log.commit().unwrap();
    fill(&mut log, 1, 400);
    assert!(
        (0..200).any(|_| matches!(log.reset(A, 1), Err(Error::StageFull { .. }))),
        "removals are bounded too"
    );
}

#[test]
fn a_backlog_larger_than_the_reserve_is_discarded_by_reopening() {
    let disk = disk_of(5 * SEGMENT);
    let mut log = open(&disk);
    let committed = fill(&mut log, 1, 400);
    for _ in 0..20 {
        log.append(A, log.range(A).end, &[0; 400]).unwrap();
    }
    log.remove_prefix(A, committed).unwrap();
    assert!(matches!(log.commit(), Err(Error::Full { .. })));
    drop(log);
    let mut log = open(&disk);
    assert_eq!(log.range(A), 1..committed + 1);
    log.remove_prefix(A, committed).unwrap();
    log.commit().unwrap();
}

#[test]
fn spares_make_room_for_a_sealed_file() {
    let mut log = open(&disk_of(4 * SEGMENT + 100));
    fill(&mut log, 1, 400);
    log.remove_stream(A).unwrap();
    log.commit().unwrap();
    log.write_sealed("snapshot", &[1; 6000]).unwrap();
    assert_eq!(log.read_sealed("snapshot").unwrap().unwrap().len(), 6000);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn random_crashes_on_a_full_disk_keep_a_committed_prefix() {
    let mut refused = 0;
    for seed in 0..150 {
        let mut rng = Rng::from_seed(seed);
        let disk = disk_of(rng.range(2..6) * SEGMENT + 100).fork(seed);
        disk.set_tear(if seed % 2 == 0 { Tear::Sector } else { Tear::Byte });
        let mut log = open(&disk);
        for _ in 0..12 {
            let mut allowed: Vec<Model> = vec![contents(&log).unwrap()];
            disk.stop_after(disk.operations() + rng.range(0..80));
            loop {
                let change = Change::draw(&mut rng, allowed.last().unwrap(), 3, 1000);
                change.stage(&mut log).unwrap();
                allowed.extend(change.apply(allowed.last().unwrap()));
                let sync = rng.chance(600_000);
                match if sync { log.commit() } else { log.write() } {
                    Ok(()) if sync => allowed = allowed.split_off(allowed.len() - 1),
                    Ok(()) => {}
                    Err(Error::Full { .. }) => refused += 1,
                    Err(_) => break,
                }
            }
            disk.crash(CrashFates::Random);
            log = open(&disk);
            assert!(allowed.contains(&contents(&log).unwrap()), "seed {seed}");

            let mut copy = open(&disk.fork(seed));
            log.streams().for_each(|stream| copy.remove_stream(stream).unwrap());
            copy.commit().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
    assert!(refused > 1000, "the disk was full only {refused} times");
}

#[test]
fn a_full_log_without_a_reserve_needs_one_free_mebibyte() {
    let disk = disk_of((9 << 20) + 100);
    let committed = fill(&mut Log::with_disk(disk.clone(), Config::default()).unwrap(), 1, 100_000);
    let is_spare =
        |name: &String| name.ends_with(".segment") && disk.contents(name).unwrap()[32..36] == [0; 4];
    disk.remove(&disk.names().into_iter().find(is_spare).unwrap()).unwrap();
    disk.set_capacity(Some(disk.used()));
    let mut log = Log::with_disk(disk.clone(), Config::default()).unwrap();
    assert_eq!(fill(&mut log, 1, 100_000), 0);
    disk.set_capacity(Some(disk.used() + (1 << 20)));
    log.remove_prefix(A, committed).unwrap();
    log.commit().unwrap();
    assert!(fill(&mut log, 1, 100_000) > 0);
}
