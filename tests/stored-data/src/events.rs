//! An event store on the write-ahead log, with a snapshot and a relay's checkpoint. The orders example's
//! directory has the SQLite tables.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_cqrs::{
    Aggregate, CommandOptions, Commit, Event, EventStore, Projector, Relay, Repository, StreamId,
};
use quorate_messaging::{Embedded, Message, Queue};
use serde::{Deserialize, Serialize};

use crate::Result;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Booked(u32);

impl Event for Booked {}

#[derive(Default, Serialize, Deserialize)]
struct Flight {
    seats: u32,
    /// The events applied since the snapshot.
    #[serde(skip)]
    replayed: u32,
}

impl Aggregate for Flight {
    const NAME: &str = "flight";
    type Command = u32;
    type Event = Booked;
    type Error = Infallible;

    fn decide(&self, seats: &u32) -> std::result::Result<Vec<Booked>, Infallible> {
        Ok(vec![Booked(*seats)])
    }

    fn apply(&mut self, Booked(seats): &Booked) {
        self.seats += seats;
        self.replayed += 1;
    }
}

fn flights(store: &EventStore) -> Repository<Flight> {
    Repository::new(store).with_snapshots(4, 9)
}

async fn book(store: &EventStore, seats: u32) -> Result {
    let options = CommandOptions::new().with_id(format!("book-{seats}")).with_metadata("user", "ada");
    flights(store).execute_with("LH400", seats, options).await?;
    Ok(())
}

/// Relays the bookings after the stored checkpoint to a new queue.
async fn relay(store: &EventStore) -> Result<Queue<u32>> {
    let queue = Queue::attach(Arc::new(Embedded::memory()), "bookings").await?;
    let relay = Relay::new(store, "billing", queue.topic())?
        .on::<Flight>(|_, Booked(seats)| Some(Message::new(seats)));
    Projector::start(store, relay).catch_up(Duration::from_secs(30)).await?;
    Ok(queue)
}

#[tokio::test]
async fn a_released_event_store_keeps_its_commits_snapshot_and_command_ids() -> Result {
    crate::since("82db914", async |data| {
        let marker = quorate_wal::Log::open(data.join("events"))?.state(0.into());
        assert_eq!(marker, Some("quorate-cqrs 1".into()));
        let store = EventStore::open(data.join("events")).await?;
        let flight = flights(&store).load("LH400").await?.state;
        assert_eq!((flight.seats, flight.replayed), (21, 2));
        // The first command's ID is in the snapshot, and the second's in a commit after it.
        for seats in [1, 6, 7] {
            book(&store, seats).await?;
        }
        let commits = store.read_all(1, 99).await?;
        assert_eq!(commits.len(), 7);
        for (commit, seats) in commits.iter().zip(1..) {
            assert_eq!(commit.events_of::<Flight>()?, [Booked(seats)]);
            assert_eq!((commit.stream().id(), commit.version()), ("LH400", seats.into()));
            assert_eq!(commit.metadata()["user"], "ada");
            assert_eq!(commit.time().is_some(), seats == 7 || !crate::is_from("82db914", data));
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_relay_resumes_after_its_checkpoint() -> Result {
    crate::since("82db914", async |data| {
        let queue = relay(&EventStore::open(data.join("events")).await?).await?;
        assert_eq!(queue.group().stats().await?.lag, 1);
        assert_eq!(queue.consumer().receive().await?.body, 6);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn released_erased_commits_keep_their_versions() -> Result {
    crate::since("f24fc02", async |data| {
        let mut found = Vec::new();
        for (line, position) in std::fs::read_to_string(data.join("erased.commits"))?.lines().zip(1..) {
            assert!(line.contains(r#""format":2"#), "{line}");
            let commit = Commit::from_bytes(position, line.as_bytes())?;
            assert_eq!((commit.stream().id(), commit.events_of::<Flight>()?), ("LH400", vec![]));
            found.push((commit.version(), commit.is_erasure()));
        }
        assert_eq!(found, [(2, false), (3, true)]);
        Ok(())
    })
    .await
}

/// A commit with a command ID, after the erasure of its stream.
async fn erased_command() -> Result<Commit> {
    let store = EventStore::memory();
    book(&store, 1).await?;
    store.erase(&StreamId::new(Flight::NAME, "LH400")?).await?;
    Ok(store.read_all(1, 1).await?.remove(0))
}

/// The digest of the command ID in an erased commit, as a backend stores it.
fn command_digest(commit: &Commit) -> Result<String> {
    let json = String::from_utf8(commit.to_bytes())?;
    let (_, rest) = json.split_once(r#""command_digest":""#).ok_or("the commit has no digest")?;
    Ok(rest.chars().take_while(|character| *character != '"').collect())
}

/// With another digest, a repeat of the erased command would run again.
#[tokio::test]
async fn a_released_erased_commit_has_the_digest_that_its_command_id_has_now() -> Result {
    crate::since("045c3594", async |data| {
        let released = Commit::from_bytes(1, &std::fs::read(data.join("erased-command.commit"))?)?;
        assert!(released.is_erased());
        assert_eq!(command_digest(&released)?, command_digest(&erased_command().await?)?);
        Ok(())
    })
    .await
}
