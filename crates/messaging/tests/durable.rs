//! Restarts, full and failing disks, and wrong directories.

use std::sync::Arc;

use futures_util::future::try_join_all;
use proptest::prelude::*;
use quorate_core::internal::with_sources;
use quorate_messaging::settings::{GroupConfig, Order, TopicConfig};
use quorate_messaging::{Broker, Embedded, Error, Message, Outcome, Raw, Topic};
use quorate_wal::{Config, Log, SimulatedDisk};
use tokio::time::sleep;

use crate::{SECOND, crash, jobs, open, ready, with};

fn log(disk: &SimulatedDisk) -> Log<SimulatedDisk> {
    Log::with_disk(disk.clone(), Config::with_segment_bytes(16 << 10)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn queue_state_survives_a_power_failure() {
    let (disk, config) =
        (SimulatedDisk::new(1), with(|config: &mut GroupConfig| config.order = Order::PerKey));
    let broker = open(&disk).await.unwrap();
    let queue = jobs(&broker, config.clone()).await;
    for (body, key) in [(1, "acked"), (2, "dead"), (3, "delayed"), (4, "leased"), (5, "delayed")] {
        queue.publish(Message::new(body).with_key(key).with_id(body.to_string())).await.unwrap();
    }
    let mut consumer = queue.consumer();
    ready(&mut consumer).await.unwrap().ack().await.unwrap();
    ready(&mut consumer).await.unwrap().dead_letter("bad").await.unwrap();
    ready(&mut consumer).await.unwrap().nack_after(3600 * SECOND).await.unwrap();
    let _leased = ready(&mut consumer).await.unwrap();

    let queue = jobs::<u32>(&crash(&disk, broker).await, config).await;
    assert!(queue.publish(Message::new(1).with_id("1")).await.unwrap().duplicate);
    assert_eq!(queue.group().dead_letters(0, 9).await.unwrap()[0].reason, "bad");
    let mut consumer = queue.consumer();
    for (wait, expected) in
        [(0, Some((4, 2))), (3000, None), (600, Some((3, 2))), (0, Some((5, 1))), (0, None)]
    {
        sleep(wait * SECOND).await;
        let delivery = ready(&mut consumer).await;
        assert_eq!(delivery.as_ref().map(|delivery| (delivery.body, delivery.attempt)), expected);
        if let Some(delivery) = delivery {
            delivery.ack().await.unwrap();
        } else {
            consumer = queue.consumer();
        }
    }
    assert_eq!(queue.send(6).await.unwrap().sequence, 6);
}

#[tokio::test(start_paused = true)]
async fn message_that_kills_the_process_is_dead_lettered() {
    let (disk, config) = (SimulatedDisk::new(1), with(|config: &mut GroupConfig| config.deliveries_max = 3));
    let mut broker = open(&disk).await.unwrap();
    jobs(&broker, config.clone()).await.send(1).await.unwrap();
    for attempt in 1..=3 {
        assert_eq!(
            ready(&mut jobs::<u32>(&broker, config.clone()).await.consumer()).await.unwrap().attempt,
            attempt
        );
        broker = crash(&disk, broker).await;
    }
    let stats = broker.stats("jobs", "workers").await.unwrap();
    assert_eq!((stats.lag, stats.dead_letters), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn message_that_kills_the_process_takes_no_prefetched_one_with_it() {
    let disk = SimulatedDisk::new(1);
    let mut broker = open(&disk).await.unwrap();
    let queue = jobs(&broker, GroupConfig::default()).await;
    try_join_all((0..8).map(|body| queue.send(body))).await.unwrap();
    for _ in 0..GroupConfig::default().deliveries_max {
        let mut consumer = jobs::<u32>(&broker, GroupConfig::default()).await.consumer().prefetch(8);
        assert_eq!(ready(&mut consumer).await.unwrap().body, 0);
        broker = crash(&disk, broker).await;
    }
    let queue = jobs::<u32>(&broker, GroupConfig::default()).await;
    let mut consumer = queue.consumer().prefetch(8);
    for body in 1..8 {
        let delivery = ready(&mut consumer).await.unwrap();
        assert_eq!((delivery.body, delivery.attempt, delivery.lease().is_suspect), (body, 3, true));
        delivery.ack().await.unwrap();
    }
    assert_eq!(queue.group().stats().await.unwrap().dead_letters, 1);
}

#[tokio::test(start_paused = true)]
async fn prefetched_messages_keep_their_attempt_if_the_broker_closes_at_once() {
    let (disk, config) = (SimulatedDisk::new(1), with(|config: &mut GroupConfig| config.deliveries_max = 1));
    let broker = open(&disk).await.unwrap();
    let queue = jobs(&broker, config).await;
    try_join_all((0..1500).map(|body| queue.send(body))).await.unwrap();
    let mut consumer = queue.consumer().prefetch(1500);
    consumer.receive().await.unwrap().ack().await.unwrap();
    drop(consumer);
    broker.close().await.unwrap();
    let stats = open(&disk).await.unwrap().stats("jobs", "workers").await.unwrap();
    assert_eq!((stats.lag, stats.dead_letters), (1499, 0));
}

#[tokio::test(start_paused = true)]
async fn group_positions_and_drop_counts_survive() {
    let disk = SimulatedDisk::new(1);
    let broker = open(&disk).await.unwrap();
    let config = with(|config: &mut TopicConfig| {
        (config.messages_max, config.overflow) = (3, quorate_messaging::settings::Overflow::DropOldest);
    });
    let topic = Topic::open_with(Arc::new(broker.clone()), "events", config).await.unwrap();
    let (group, deleted) =
        (topic.attach_group("kept").await.unwrap(), topic.attach_group("deleted").await.unwrap());
    for body in 1..=5 {
        topic.publish(Message::new(body)).await.unwrap();
    }
    ready(&mut group.consumer()).await.unwrap().ack().await.unwrap();
    deleted.delete().await.unwrap();

    let broker = crash(&disk, broker).await;
    let stats = broker.stats("events", "kept").await.unwrap();
    assert_eq!((stats.lag, stats.dropped), (2, 2));
    assert!(matches!(broker.stats("events", "deleted").await, Err(Error::NotFound { .. })));
}

#[tokio::test(start_paused = true)]
async fn concurrent_publishes_share_a_sync_and_consumed_space_is_reused() {
    let disk = SimulatedDisk::new(1);
    let queue = jobs(&open(&disk).await.unwrap(), GroupConfig::default()).await;
    let syncs = disk.syncs();
    try_join_all((0..20).map(|body| queue.send(body))).await.unwrap();
    assert_eq!(disk.syncs(), syncs + 1);
    let mut consumer = queue.consumer();
    for body in 0..1500 {
        queue.send(body).await.unwrap();
        ready(&mut consumer).await.unwrap().ack().await.unwrap();
    }
    assert!(disk.used() <= 8 * (16 << 10), "{} bytes", disk.used());
}

#[tokio::test(start_paused = true)]
async fn full_disk_rejects_publishes_and_consumers_free_it() {
    for restart in [false, true] {
        let disk = SimulatedDisk::new(1);
        let mut broker = open(&disk).await.unwrap();
        disk.set_capacity(Some(100 << 10));
        let body = || Raw(vec![7; 200].into());
        let queue = jobs(&broker, GroupConfig::default()).await;
        let mut accepted = 0;
        let error = loop {
            match queue.send(body()).await {
                Ok(_) => accepted += 1,
                Err(error) => break error,
            }
        };
        assert!(matches!(error, Error::DiskFull { outcome: Outcome::Unknown }) && accepted > 100, "{error}");
        assert!(matches!(queue.send(body()).await, Err(Error::DiskFull { outcome: Outcome::NotDone })));
        if restart {
            broker = crash(&disk, broker).await;
        }

        let queue = jobs::<Raw>(&broker, GroupConfig::default()).await;
        let mut consumer = queue.consumer();
        for sequence in 1..=accepted {
            let delivery = ready(&mut consumer).await.unwrap();
            assert_eq!(delivery.sequence, sequence);
            delivery.ack().await.unwrap();
        }
        sleep(SECOND).await;
        queue.send(body()).await.unwrap();
        let lag = crash(&disk, broker).await.stats("jobs", "workers").await.unwrap().lag;
        assert_eq!(lag, if restart { 1 } else { 2 });
    }
}

#[tokio::test(start_paused = true)]
async fn failed_sync_stops_the_broker_and_wakes_consumers() {
    let disk = SimulatedDisk::new(1);
    let broker = open(&disk).await.unwrap();
    let queue = jobs(&broker, GroupConfig::default()).await;
    let mut consumer = queue.consumer();
    assert!(ready(&mut consumer).await.is_none());
    disk.fail_next_sync();
    assert_eq!(queue.send(1).await.unwrap_err().outcome(), Outcome::Unknown);
    assert!(matches!(consumer.receive().await, Err(Error::Storage(_))));
    assert!(matches!(queue.send(2).await, Err(Error::Storage(_))));
    assert!(matches!(broker.close().await, Err(Error::Storage(_))));
    jobs(&open(&disk).await.unwrap(), GroupConfig::default()).await.send(3).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn largest_message_of_the_log_can_be_dead_lettered() {
    let queue = jobs(&open(&SimulatedDisk::new(1)).await.unwrap(), GroupConfig::default()).await;
    let message = |bytes| {
        let message = Message::new(Raw(vec![0; bytes].into())).with_subject("s");
        (10..74).fold(message, |message, name| message.with_header(name.to_string(), ""))
    };
    let Err(Error::TooLarge { max, .. }) = queue.publish(message(4096)).await else { panic!("accepted") };
    queue.publish(message(max as usize - 129)).await.unwrap();
    ready(&mut queue.consumer()).await.unwrap().dead_letter("x".repeat(9999)).await.unwrap();
}

#[tokio::test]
async fn open_refuses_a_missing_volume_and_creates_nothing() {
    let mount_point = tempfile::tempdir().unwrap();
    for path in [mount_point.path().to_owned(), mount_point.path().join("queue")] {
        let error = Embedded::open(&path).await.unwrap_err();
        assert!(matches!(error, Error::NotFound { .. }), "{error:?}");
        let text = error.to_string();
        assert!(text.contains(path.to_str().unwrap()) && text.contains("open_or_create"), "{text}");
    }
    assert_eq!(mount_point.path().read_dir().unwrap().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn open_disk_needs_an_existing_log() {
    let config = || quorate_wal::Config::with_segment_bytes(16 << 10);
    let empty = SimulatedDisk::new(1);
    for _ in 0..2 {
        assert!(matches!(Embedded::open_disk(empty.clone(), config()).await, Err(Error::NotFound { .. })));
    }
    let broker = Embedded::open_disk(sample().await, config()).await.unwrap();
    assert_eq!(broker.stats("jobs", "workers").await.unwrap().lag, 1);
}

#[tokio::test]
async fn directory_is_locked_while_open() {
    let directory = tempfile::tempdir().unwrap();
    let broker = Embedded::open_or_create(&directory).await.unwrap();
    let queue = jobs(&broker, GroupConfig::default()).await;
    queue.send(1).await.unwrap();
    let error = Embedded::open(&directory).await.unwrap_err();
    assert!(with_sources(&error).contains("in use"), "{error:?}");
    assert_eq!(error.to_string(), "message storage failed", "the source has the cause");
    broker.close().await.unwrap();
    assert!(matches!(queue.send(2).await, Err(Error::Closed)));
    let broker = Embedded::open(&directory).await.unwrap();
    assert_eq!(broker.stats("jobs", "workers").await.unwrap().lag, 1);
    broker.close().await.unwrap();
    let broker = Embedded::open_or_create(&directory).await.unwrap();
    assert_eq!(broker.stats("jobs", "workers").await.unwrap().lag, 1);
}

#[tokio::test]
async fn log_of_another_application_is_refused_and_kept() {
    let disk = SimulatedDisk::new(1);
    let mut foreign = log(&disk);
    foreign.append(3.into(), 1, b"entry").unwrap();
    foreign.close().unwrap();
    assert!(with_sources(&open(&disk).await.unwrap_err()).contains("another application"));
    assert_eq!(log(&disk).range(3.into()), 1..2);
}

/// A log with a record in each kind of stream.
async fn sample() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    let broker = open(&disk).await.unwrap();
    let queue = jobs(&broker, with(|config: &mut GroupConfig| config.order = Order::Unordered)).await;
    queue.publish(Message::new(1).with_id("i").with_key("k").with_header("h", "v")).await.unwrap();
    queue.send(2).await.unwrap();
    let mut consumer = queue.consumer();
    let _leased = consumer.receive().await.unwrap();
    consumer.receive().await.unwrap().dead_letter("r").await.unwrap();
    broker.close().await.unwrap();
    disk
}

#[tokio::test(start_paused = true)]
async fn stored_format_is_stable() {
    let log = log(&sample().await);
    // Each time takes six bytes until the year 2109.
    let record = |stream: u64, time_at: usize| {
        let mut bytes = log.read(stream.into(), 1, 2, 0).unwrap()[0].1.to_vec();
        bytes.drain(time_at..time_at + 6);
        bytes
    };
    assert_eq!(log.state(0.into()).unwrap(), &b"quorate-messaging 1\n\x06"[..]);
    let topic = b"\0\x04jobs\x01\x80\xc2\xd7\x2f\x80\x80\x80\x80\x04\0\0\x80\x80\x20\x78\0\x90\xa1\x0f";
    assert_eq!(log.state(2.into()).unwrap(), &topic[..]);
    let group = b"\x01\x04jobs\x07workers\x01>\0\0\x1e\0\x0a\x01\0\x3c\0\x90\x4e\xa0\x8d\x06\x01";
    assert_eq!(log.state(4.into()).unwrap(), &group[..]);
    assert_eq!(record(2, 0), b"\x0c\0\x07message\x01\x01i\x01\x01k\x01\x01h\x01v1");
    assert_eq!(record(3, 3), b"\x01i\x01");
    assert_eq!(record(4, 0), b"\x02\0\x01\x01\x01\x01\0");
    assert_eq!(record(5, 5), b"\0\x02\x01\x01r\x08\0\x07message\0\0\x002");
}

#[tokio::test(start_paused = true)]
async fn format_2_is_stable() {
    let disk = sample().await;
    let broker = open(&disk).await.unwrap();
    let queue = jobs::<u32>(&broker, GroupConfig::default()).await;
    let mut consumer = queue.consumer();
    ready(&mut consumer).await.unwrap().ack().await.unwrap();
    queue.publish_after(Message::new(3), 3600 * SECOND).await.unwrap();
    for _ in 0..30 {
        queue.send(4).await.unwrap();
        ready(&mut consumer).await.unwrap().dead_letter("").await.unwrap();
        queue.group().discard(queue.group().dead_letters(1, 1).await.unwrap()[0].id).await.unwrap();
    }
    broker.close().await.unwrap();
    let log = log(&disk);
    let first = |stream: u64| log.read(stream.into(), 0, u64::MAX, 0).unwrap().remove(0).1;
    assert_eq!(log.state(0.into()).unwrap(), &b"quorate-messaging 2\n\x06"[..]);
    // The times are left out.
    let (relocated, letter) = (first((1 << 63) + 2), first(5));
    assert_eq!(
        [&relocated[..1], &relocated[7..9], &relocated[15..]].concat(),
        b"\x03\x08\x02\x07message\0\0\x003"
    );
    assert_eq!([&letter[..6], &letter[12..]].concat(), b"\x02\x01\x02\x01\x01r\x08\0\x07message\0\0\x002");
}

#[cfg(unix)]
#[tokio::test]
async fn nothing_is_confirmed_into_a_deleted_directory() {
    let directory = tempfile::tempdir().unwrap();
    let queue = jobs(&Embedded::open_or_create(&directory).await.unwrap(), GroupConfig::default()).await;
    directory.close().unwrap();
    assert!(matches!(queue.send(1).await, Err(Error::Storage(_))));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn malformed_record_is_an_error_and_no_panic(stream in 2..6u64, at: prop::sample::Index, noise in prop::collection::vec(any::<u8>(), 0..4)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let result = runtime.block_on(async {
            let disk = sample().await;
            let mut log = log(&disk);
            let (last, record) = log.read(stream.into(), 0, u64::MAX, 1 << 20).unwrap().pop().unwrap();
            let (mut record, at) = (record.to_vec(), at.index(record.len()));
            record.splice(at..=at, noise);
            log.truncate(stream.into(), last).unwrap();
            log.append(stream.into(), last, &record).unwrap();
            log.close().unwrap();
            let broker = open(&disk).await?;
            broker.dead_letters("jobs", "workers", 0, 9).await?;
            let session = broker.consume("jobs", "workers").await?;
            tokio::time::timeout(SECOND, session.fetch(9)).await.ok().transpose()
        });
        if let Err(error) = result {
            prop_assert!(with_sources(&error).contains("record"), "{error}");
        }
    }
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn damage_to_the_last_message_is_reported_after_an_idle_broker_crashes() {
    let [directory, crashed] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let open = |path: &std::path::Path| {
        let config = quorate_wal::Config::with_segment_bytes(16 << 10);
        Embedded::open_or_create_disk(quorate_wal::disk::Directory::open(path).unwrap(), config)
    };
    let broker = open(directory.path()).await.unwrap();
    jobs(&broker, GroupConfig::default()).await.send("alice".to_owned()).await.unwrap();
    tokio::time::sleep(11 * SECOND).await;
    for file in std::fs::read_dir(&directory).unwrap().map(Result::unwrap) {
        // The log may be renaming a spare segment.
        let Ok(mut bytes) = std::fs::read(file.path()) else { continue };
        if let Some(at) = bytes.windows(5).position(|bytes| bytes == b"alice") {
            bytes[at] ^= 1;
        }
        std::fs::write(crashed.path().join(file.file_name()), bytes).unwrap();
    }
    assert!(open(crashed.path()).await.is_err_and(|error| with_sources(&error).contains("damaged")));
}
