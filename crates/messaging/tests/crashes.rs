//! Cuts the power at each disk operation of a workload, and compares the recovered broker with what it had
//! confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_messaging::settings::{GroupConfig, Order, TopicConfig};
use quorate_messaging::{Bytes, Embedded, Error, Group, Message, Queue, Raw, Topic};
use quorate_wal::SimulatedDisk;
use quorate_wal::simulated::{CrashFates, Tear};

use crate::{open, ready, with};

/// What the broker has confirmed about one group. Messages are known by their numbers.
#[derive(Default)]
struct Model {
    published: BTreeSet<u8>,
    /// An acknowledgement was sent, whatever the answer.
    ack_sent: BTreeSet<u8>,
    acked: BTreeSet<u8>,
    dead: BTreeSet<u8>,
    attempts: BTreeMap<u8, u32>,
}

const MESSAGES: u8 = 27;

/// Sizes vary with the seed, which moves the segment boundaries through the records of a commit.
fn message(number: u8, seed: u64) -> Message<Raw> {
    let length = 600 + (usize::from(number) * 131 + seed as usize * 37) % 900;
    Message::new(Raw(Bytes::from(vec![number; length])))
        .with_id(number.to_string())
        .with_key((number % 4).to_string())
}

/// An ordered queue, or for odd seeds a topic that evicts acknowledged messages.
async fn subject(broker: &Embedded, seed: u64) -> Result<(Topic<Raw>, Group<Raw>), Error> {
    let (broker, delivery) =
        (Arc::new(broker.clone()), with(|config: &mut GroupConfig| config.order = Order::PerKey));
    if seed % 2 == 0 {
        let queue = Queue::open_with(broker, "jobs", TopicConfig::default(), delivery).await?;
        return Ok((queue.topic().clone(), queue.group().clone()));
    }
    let topic =
        Topic::open_with(broker, "jobs", with(|config: &mut TopicConfig| config.messages_max = 20)).await?;
    Ok((topic.clone(), topic.group_with("group", delivery).await?))
}

async fn workload(broker: &Embedded, seed: u64, model: &mut Model) -> Result<(), Error> {
    let (topic, group) = subject(broker, seed).await?;
    let mut consumer = group.consumer();
    for first in (0..MESSAGES).step_by(3) {
        let results = join_all((first..first + 3).map(|number| topic.publish(message(number, seed)))).await;
        model
            .published
            .extend((first..).zip(&results).filter(|(_, result)| result.is_ok()).map(|(number, _)| number));
        results.into_iter().try_for_each(|result| result.map(drop))?;
        for _ in 0..3 {
            let delivery = consumer.receive().await?;
            let number = delivery.body.0[0];
            let is_first = model.attempts.insert(number, delivery.attempt).is_none();
            if is_first && number % 7 == 1 {
                delivery.nack_after(Duration::ZERO).await?;
            } else if is_first && number % 5 == 2 {
                delivery.dead_letter("injected").await?;
                model.dead.insert(number);
            } else {
                model.ack_sent.insert(number);
                delivery.ack().await?;
                model.acked.insert(number);
            }
        }
        if let Some(letter) = group.dead_letters(0, 2).await?.get(1) {
            model.dead.remove(&letter.message.body[0]);
            model.attempts.insert(letter.message.body[0], 0);
            group.replay(letter.id).await?;
        }
    }
    Ok(())
}

async fn verify(broker: &Embedded, seed: u64, model: &Model) -> Result<(), String> {
    let require =
        |holds: bool, fault: &str, number: u8| holds.then_some(()).ok_or(format!("message {number} {fault}"));
    let (topic, group) = subject(broker, seed).await.unwrap();
    let letters = group.dead_letters(0, usize::MAX).await.unwrap();
    let dead: Vec<u8> = letters.iter().map(|letter| letter.message.body[0]).collect();
    let (mut found, mut last_of_key) = (dead.clone(), BTreeMap::new());
    let (lag, mut consumer) = (group.stats().await.unwrap().lag, group.consumer());
    while let Some(delivery) = ready(&mut consumer).await {
        let number = delivery.body.0[0];
        require(delivery.body == message(number, seed).body, "changed", number)?;
        require(
            delivery.attempt > model.attempts.get(&number).copied().unwrap_or(0),
            "lost an attempt",
            number,
        )?;
        let previous = last_of_key.insert(delivery.key.clone(), delivery.sequence);
        require(previous < Some(delivery.sequence), "is out of order", number)?;
        found.push(number);
        delivery.ack().await.unwrap();
    }
    assert_eq!(lag as usize, found.len() - dead.len());
    for number in 0..MESSAGES {
        let copies = found.iter().filter(|found| **found == number).count();
        let is_owed = model.published.contains(&number) && !model.ack_sent.contains(&number);
        require(copies > 0 || !is_owed, "is lost", number)?;
        require(copies <= usize::from(!model.acked.contains(&number)), "is duplicated", number)?;
        require(dead.contains(&number) || !model.dead.contains(&number), "left the dead letters", number)?;
        if copies > 0 || model.published.contains(&number) {
            require(topic.publish(message(number, seed)).await.unwrap().duplicate, "lost its ID", number)?;
        }
    }
    Ok(())
}

/// Returns the number of crash points, or the first violation.
async fn crash_everywhere(seed: u64, skip_syncs: bool, fates: &[CrashFates]) -> Result<u64, String> {
    for point in 0.. {
        let (disk, mut model) = (SimulatedDisk::new(seed), Model::default());
        disk.set_tear(if point % 2 == 0 { Tear::Sector } else { Tear::Byte });
        disk.stop_after(point);
        let mut finished = false;
        if let Ok(broker) = open(&disk).await {
            disk.lie_about_syncs(skip_syncs);
            finished = workload(&broker, seed, &mut model).await.and(broker.close().await).is_ok();
        }
        assert!(finished || disk.operations() >= point, "the workload failed without a crash");
        for &fates in fates {
            let disk = disk.fork(seed << 32 | point);
            disk.crash(fates);
            let context = |fault| format!("seed {seed}, operation {point}, {fates:?}: {fault}");
            let broker = open(&disk).await.map_err(|error| context(error.to_string()))?;
            verify(&broker, seed, &model).await.map_err(context)?;
        }
        if finished {
            return Ok(point);
        }
    }
    unreachable!("the workload is finite")
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn no_crash_point_loses_a_confirmed_change() {
    let seeds = std::env::var("QUORATE_SEEDS").unwrap_or("0..2".to_owned());
    let (start, end) = seeds.split_once("..").unwrap();
    for seed in start.parse().unwrap()..end.parse().unwrap() {
        let fates = [CrashFates::LoseAll, CrashFates::Random, CrashFates::KeepAll];
        assert!(crash_everywhere(seed, false, &fates).await.unwrap() > 150);
    }
}

#[tokio::test(start_paused = true)]
async fn crash_test_detects_a_disk_that_skips_syncs() {
    let fault = crash_everywhere(0, true, &[CrashFates::LoseAll]).await.unwrap_err();
    assert!(fault.contains("is lost"), "{fault}");
}

/// A commit that crosses a segment boundary is not atomic. This moves the boundary through each record of
/// one.
#[tokio::test(start_paused = true)]
async fn commit_cut_at_a_segment_boundary_neither_loses_nor_duplicates() {
    let mut cuts = 0;
    for padding in (2400..3050).step_by(24) {
        let base = SimulatedDisk::new(1);
        let broker = open(&base).await.unwrap();
        let filler = Topic::attach(Arc::new(broker.clone()), "filler").await.unwrap();
        for length in [3000, 3000, 3000, 3000, padding] {
            filler.publish(Message::new(Raw(vec![0; length].into()))).await.unwrap();
        }
        subject(&broker, 0).await.unwrap();
        broker.close().await.unwrap();
        for point in 0.. {
            let (disk, mut confirmed) = (base.fork(point), false);
            let broker = open(&disk).await.unwrap();
            let (topic, group) = subject(&broker, 0).await.unwrap();
            let writes = disk.writes();
            disk.stop_after(disk.operations() + point);
            let journey = async {
                topic.publish(Message::new(Raw(vec![0].into())).with_id("0")).await?;
                confirmed = true;
                group.consumer().receive().await?.dead_letter("injected").await?;
                group.replay(1).await
            };
            let finished = journey.await.is_ok();
            // Four commits write four groups, and a switch adds a segment header and a second group.
            cuts += u32::from(finished && disk.writes() - writes >= 6);
            disk.crash(CrashFates::KeepAll);
            let _ = broker.close().await;
            let (topic, group) = subject(&open(&disk).await.unwrap(), 0).await.unwrap();
            let stats = group.stats().await.unwrap();
            let has_id = topic.publish(message(0, 0)).await.unwrap().duplicate;
            assert_eq!(
                stats.lag + stats.dead_letters,
                u64::from(has_id),
                "padding {padding}, operation {point}"
            );
            assert!(has_id || !confirmed);
            if finished {
                break;
            }
        }
    }
    assert!(cuts > 10, "only {cuts} runs crossed a boundary");
}
