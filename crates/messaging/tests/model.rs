//! Random calls, restarts and a disk that fills, compared with a model of what a group has not finished.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use quorate_core::Rng;
use quorate_messaging::settings::{GroupConfig, Order, TopicConfig};
use quorate_messaging::{Delivery, Embedded, Error, Group, Message, Outcome, Queue, Raw, Topic};
use quorate_wal::SimulatedDisk;
use quorate_wal::simulated::CrashFates;
use tokio::time::sleep;

use crate::{SECOND, open, ready, with};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Place {
    Waiting,
    Dead,
    /// Finished on a disk that may have been full, or in a call that failed.
    Unknown,
}

/// A queue, or for odd seeds a topic that evicts acknowledged messages.
async fn subject(broker: &Embedded, seed: u64) -> Result<(Topic<Raw>, Group<Raw>), Error> {
    let delivery =
        with(|config: &mut GroupConfig| (config.order, config.deliveries_max) = (Order::PerKey, u32::MAX));
    let (broker, storage) =
        (Arc::new(broker.clone()), with(|config: &mut TopicConfig| config.messages_max = 60));
    if seed % 2 == 0 {
        let queue = Queue::open_with(broker, "jobs", storage, delivery).await?;
        return Ok((queue.topic().clone(), queue.group().clone()));
    }
    let topic = Topic::open_with(broker, "jobs", storage).await?;
    Ok((topic.clone(), topic.group_with("group", delivery).await?))
}

fn number(body: &[u8]) -> u16 {
    u16::from_le_bytes([body[0], body[1]])
}

/// Checks the group against the model, and settles the model's doubts.
async fn compare(group: &Group<Raw>, model: &mut BTreeMap<u16, Place>, context: &str) {
    let (waiting, dead) = (group.list(0, 999).await.unwrap(), group.dead_letters(0, 999).await.unwrap());
    let stats = group.stats().await.unwrap();
    assert_eq!((stats.lag, stats.dead_letters, stats.dropped), (waiting.len() as u64, dead.len() as u64, 0));
    let mut found = BTreeMap::new();
    let dead = dead.iter().map(|letter| (number(&letter.message.body), Place::Dead));
    for (number, place) in waiting.iter().map(|message| (number(&message.body), Place::Waiting)).chain(dead) {
        assert!(
            [Some(&place), Some(&Place::Unknown)].contains(&model.get(&number)),
            "{context}: {number} is {place:?}"
        );
        found.insert(number, place);
    }
    for (number, place) in &*model {
        assert!(*place == Place::Unknown || found.contains_key(number), "{context}: {number} is lost");
    }
    *model = found;
}

async fn run(seed: u64) {
    let (disk, mut rng) = (SimulatedDisk::new(seed), Rng::from_seed(seed));
    let mut pick = |count: u64| rng.next_u64() % count;
    let (mut model, mut next) = (BTreeMap::new(), 0u16);
    for round in 0..8 {
        disk.crash([CrashFates::LoseAll, CrashFates::Random, CrashFates::KeepAll][pick(3) as usize]);
        disk.set_capacity(None);
        let broker = open(&disk).await.unwrap();
        let (topic, group) = subject(&broker, seed).await.unwrap();
        compare(&group, &mut model, &format!("seed {seed}, round {round}")).await;
        // Acknowledgements on a full disk are not synced. Unfinished messages must survive all the same.
        let is_tight = pick(3) == 0;
        disk.set_capacity(is_tight.then(|| disk.used()));
        disk.stop_after(disk.operations() + 100 + pick(500));
        let (mut held, mut unsynced) = (Vec::<Delivery<Raw>>::new(), Vec::new());
        for _ in 0..250 {
            // The messages that a call affects, and where they are if it succeeds.
            let (numbers, after, result) = match pick(40) {
                0..14 => {
                    next += 1;
                    let message = Message::new(Raw(next.to_le_bytes().repeat(1 + pick(400) as usize).into()));
                    let result = match pick(12) {
                        0 => topic.publish_after(message, 1000 * SECOND).await,
                        key @ 1..5 => topic.publish(message.with_key(key.to_string())).await,
                        _ => topic.publish(message).await,
                    };
                    (vec![next], Some(Place::Waiting), result.map(drop))
                }
                14..34 => {
                    let mut consumer = group.consumer();
                    let Ok(Ok(delivery)) = tokio::time::timeout(SECOND / 10, consumer.receive()).await else {
                        continue;
                    };
                    let numbers = vec![number(&delivery.body.0)];
                    assert!(model.contains_key(&numbers[0]), "seed {seed}: {numbers:?} was finished");
                    match pick(14) {
                        0 => {
                            held.push(delivery);
                            continue;
                        }
                        1 => (numbers, Some(Place::Waiting), delivery.nack_after(20 * SECOND).await),
                        2..5 => (numbers, Some(Place::Dead), delivery.dead_letter("injected").await),
                        _ => (numbers, None, delivery.ack().await),
                    }
                }
                choice @ 34..39 => {
                    let Some(letter) = group.dead_letters(0, 999).await.unwrap_or_default().pop() else {
                        continue;
                    };
                    let numbers = vec![number(&letter.message.body)];
                    match choice {
                        34 => (numbers, Some(Place::Waiting), group.replay(letter.id).await),
                        _ => (numbers, None, group.discard(letter.id).await),
                    }
                }
                _ if pick(6) == 0 => {
                    let waiting = group.list(0, 999).await.unwrap_or_default();
                    (
                        waiting.iter().map(|message| number(&message.body)).collect(),
                        None,
                        group.purge().await.map(drop),
                    )
                }
                _ => (Vec::new(), None, sleep(10 * SECOND).map(Ok).await),
            };
            for number in numbers {
                match (&result, after) {
                    (Ok(()), Some(place)) => unsynced.push((number, model.insert(number, place), after)),
                    (Ok(()), None) => unsynced.push((number, model.remove(&number), after)),
                    (Err(error), _) if error.outcome() == Outcome::NotDone => {}
                    (Err(_), _) => drop(model.insert(number, Place::Unknown)),
                }
            }
            if matches!(result, Err(Error::Storage(_))) {
                break;
            }
        }
        let moved =
            unsynced.iter().filter(|(_, before, after)| is_tight && before.is_some() && before != after);
        model.extend(moved.map(|(number, ..)| (*number, Place::Unknown)));
        disk.stop_after(disk.operations());
        let _ = broker.close().await;
    }
    disk.crash(CrashFates::LoseAll);
    disk.set_capacity(None);
    let (_, group) = subject(&open(&disk).await.unwrap(), seed).await.unwrap();
    compare(&group, &mut model, &format!("seed {seed}, end")).await;
    sleep(2000 * SECOND).await;
    let mut consumer = group.consumer();
    while let Some(delivery) = ready(&mut consumer).await {
        delivery.ack().await.unwrap();
    }
    assert_eq!(group.stats().await.unwrap().lag, 0, "seed {seed}");
}

#[tokio::test(start_paused = true)]
async fn group_matches_its_model() {
    let seeds = std::env::var("QUORATE_SEEDS").unwrap_or("0..2".to_owned());
    let (start, end) = seeds.split_once("..").unwrap();
    for seed in start.parse().unwrap()..end.parse().unwrap() {
        run(seed).await;
    }
}
