//! An event store on the write-ahead log, with a snapshot and a relay's checkpoint. The orders example's
//! directory has the SQLite tables.

use std::convert::Infallible;
use std::path::Path;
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
    let queue = Queue::open(Arc::new(Embedded::memory()), "bookings").await?;
    let relay = Relay::new(store, "billing", queue.topic())?
        .on::<Flight>(|_, Booked(seats)| Some(Message::new(seats)));
    Projector::start(store, relay).catch_up(Duration::from_secs(30)).await?;
    Ok(queue)
}

pub(crate) async fn write(data: &Path) -> Result {
    let store = EventStore::open(data.join("events")).await?;
    for seats in 1..=5 {
        book(&store, seats).await?;
    }
    relay(&store).await?;
    book(&store, 6).await
}

/// The commits of an erased stream, one on each line, as a backend stores them. The write-ahead log cannot
/// erase.
pub(crate) async fn write_erased(data: &Path) -> Result {
    let (store, stream) = (EventStore::memory(), StreamId::new(Flight::NAME, "LH400")?);
    store.append(&stream, 0, &[Booked(1), Booked(2)]).await?;
    store.erase(&stream).await?;
    let commits = Vec::from_iter(store.read_all(1, 9).await?.iter().map(Commit::to_bytes));
    Ok(std::fs::write(data.join("erased.commits"), commits.join(&b'\n'))?)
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

pub(crate) async fn write_erased_command(data: &Path) -> Result {
    let commit = erased_command().await?;
    assert!(command_digest(&commit)?.starts_with("erased-sha256/"));
    Ok(std::fs::write(data.join("erased-command.commit"), commit.to_bytes())?)
}
