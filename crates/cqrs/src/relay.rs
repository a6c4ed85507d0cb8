//! The outbox relay.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use async_trait::async_trait;
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use quorate_messaging::{Message, Payload, Topic};

use crate::commit::StoredCheckpoint;
use crate::store::Availability;
use crate::{Aggregate, Checkpoint, Commit, Error, EventStore, Projection};

/// A transactional outbox relay: a [`Projection`] that publishes messages for stored events.
///
/// The event store is the outbox, so a message is sent if and only if its event was stored, and not
/// [erased](Self::on_erasure) first. The relay saves its checkpoint in the store after the broker has
/// confirmed a batch. After a crash it may repeat a message, with the same [ID](Message::id). The broker
/// drops a repeat within its deduplication window, and the consumer's inbox drops the rest: see
/// `sqlite::Inbox` and [`CommandOptions::with_id`](crate::CommandOptions::with_id).
///
/// Messages that share an aggregate instance or a [key](Message::key) are published in the order of their
/// events. A [rebuild](crate::Projector::rebuild) publishes all messages again.
///
/// ```
/// use quorate_cqrs::{EventStore, Projector, Relay, Repository};
/// use quorate_messaging::{Embedded, Message, Queue};
/// use std::sync::Arc;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Booked(u32);
/// # impl quorate_cqrs::Event for Booked {}
/// # #[derive(Default)]
/// # struct Flight;
/// # impl quorate_cqrs::Aggregate for Flight {
/// #     const NAME: &str = "flight";
/// #     type Command = u32;
/// #     type Event = Booked;
/// #     type Error = &'static str;
/// #     fn decide(&self, &seats: &u32) -> Result<Vec<Booked>, &'static str> { Ok(vec![Booked(seats)]) }
/// #     fn apply(&mut self, _: &Booked) {}
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
///
/// let store = EventStore::memory();
/// let meals = Queue::<u32>::attach(Arc::new(Embedded::memory()), "meals").await?;
/// let relay = Relay::new(&store, "catering", meals.topic())?;
/// let _projector = Projector::start(&store, relay.on::<Flight>(|_, Booked(seats)| Some(Message::new(seats))));
///
/// Repository::<Flight>::new(&store).execute("LH400", 2).await?;
/// assert_eq!(meals.consumer().receive().await?.body, 2);
/// # Ok(())
/// # }
/// ```
#[doc(alias("outbox", "transactional outbox"))]
pub struct Relay<T> {
    store: EventStore,
    name: String,
    topic: Topic<T>,
    handlers: Vec<(&'static str, Handler<T>)>,
    /// The stored checkpoint, once it has been read.
    checkpoint: Option<Checkpoint>,
    /// The messages after the checkpoint that the broker has confirmed. A retry skips them, or else they
    /// could fill the topic again each time.
    confirmed: BTreeSet<Place>,
}

/// The position and ID of a message's commit, and the message's number in it.
type Place = (u64, u64, usize);

/// Messages that may be published in any order.
type Round<T> = Vec<(Place, Message<T>)>;

/// Returns one entry for each event.
type Handler<T> = Box<dyn Fn(&Commit) -> Result<Vec<Option<Message<T>>>, Error> + Send + Sync>;

impl<T: Payload> Relay<T> {
    /// A relay with no handlers. For a queue, pass [`Queue::topic`](quorate_messaging::Queue::topic).
    ///
    /// `name` and the topic's name identify the checkpoint. A new relay starts with the store's first commit.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless `name` has 1 to 64 bytes.
    pub fn new(store: &EventStore, name: &str, topic: &Topic<T>) -> Result<Self, Error> {
        // The limit keeps message IDs short enough to be command IDs.
        Error::check_length("name", name, 64)?;
        let store = store.clone();
        let name = name.to_owned();
        let topic = topic.clone();
        Ok(Self { store, name, topic, handlers: Vec::new(), checkpoint: None, confirmed: BTreeSet::new() })
    }

    /// Adds a handler that returns the message for an event, if it has one. It must be deterministic.
    ///
    /// A message without an ID gets one that is unique to its event and handler. An aggregate's handlers are
    /// numbered in order, so add a new one after the others. A message without a key gets the aggregate's ID.
    /// If the broker refuses a message, the relay waits at it and [reports](crate::Projector::error) the
    /// error.
    #[must_use]
    pub fn on<A: Aggregate>(
        mut self,
        handler: impl Fn(&Commit, A::Event) -> Option<Message<T>> + Send + Sync + 'static,
    ) -> Self {
        let handle = move |commit: &Commit| {
            Ok(commit.events()?.into_iter().map(|event| handler(commit, event)).collect())
        };
        self.handlers.push((A::NAME, Box::new(handle)));
        self
    }

    /// Adds a handler that returns the message for the [erasure](EventStore::erase) of an aggregate, if it
    /// has one. It counts as one of the aggregate's [handlers](Self::on).
    ///
    /// It follows the aggregate's earlier messages. Those that the relay had not published at the erasure are
    /// never sent, which is logged as a warning.
    #[must_use]
    pub fn on_erasure<A: Aggregate>(
        mut self,
        handler: impl Fn(&Commit) -> Option<Message<T>> + Send + Sync + 'static,
    ) -> Self {
        let handle = move |commit: &Commit| Ok(Vec::from_iter(commit.is_erasure().then(|| handler(commit))));
        self.handlers.push((A::NAME, Box::new(handle)));
        self
    }

    /// The messages of a commit, in the order of their events.
    fn messages(&self, commit: &Commit) -> Result<impl Iterator<Item = Message<T>>, Error> {
        let prefix = format!("{}/{}/{:016x}", self.key(), commit.position(), commit.checkpoint().commit_id());
        let handlers =
            self.handlers.iter().filter(|(aggregate, _)| *aggregate == commit.stream().aggregate());
        let mut messages = Vec::new();
        if commit.is_erased() && !commit.is_erasure() && handlers.clone().next().is_some() {
            let relay = &self.name;
            let stream = commit.stream();
            let position = commit.position();
            tracing::warn!(relay, %stream, position, "a commit was erased before the relay read it; its messages are not sent");
        }
        for (number, (_, handler)) in handlers.enumerate() {
            for (event, message) in handler(commit)?.into_iter().enumerate() {
                let Some(mut message) = message else { continue };
                message.id.get_or_insert_with(|| format!("{prefix}/{event}/{number}"));
                message.key.get_or_insert_with(|| commit.stream().id().to_owned());
                messages.push((event, message));
            }
        }
        messages.sort_by_key(|(event, _)| *event);
        Ok(messages.into_iter().map(|(_, message)| message))
    }

    /// Puts each unconfirmed message in the first round after the earlier messages of its stream and of its
    /// key.
    fn rounds(&self, commits: &[Commit]) -> Result<Vec<Round<T>>, Error> {
        let mut rounds = Vec::new();
        let mut streams = BTreeMap::new();
        let mut keys = BTreeMap::new();
        for commit in commits {
            for (number, message) in self.messages(commit)?.enumerate() {
                let place = (commit.position(), commit.checkpoint().commit_id(), number);
                if self.confirmed.contains(&place) {
                    continue;
                }
                let stream_round = streams.entry(commit.stream()).or_insert(0);
                let key_round = keys.entry(message.key.clone()).or_insert(0);
                let round = usize::max(*stream_round, *key_round);
                *stream_round = round + 1;
                *key_round = round + 1;
                rounds.resize_with(rounds.len().max(round + 1), Vec::new);
                rounds[round].push((place, message));
            }
        }
        Ok(rounds)
    }

    /// Topic names contain no `/`. The `1` is the format version.
    fn key(&self) -> String {
        format!("relay1/{}/{}", self.topic.name(), self.name)
    }

    async fn save(&mut self, checkpoint: Checkpoint) -> Result<(), Error> {
        // If the outcome is unknown, the next step reads it from the store.
        self.checkpoint = None;
        self.store.put(&self.key(), &StoredCheckpoint(checkpoint)).await?;
        self.checkpoint = Some(checkpoint);
        self.confirmed.retain(|&(position, ..)| position > checkpoint.position());
        Ok(())
    }
}

#[async_trait]
impl<T: Payload> Projection for Relay<T> {
    async fn checkpoint(&mut self) -> Result<Checkpoint, Error> {
        if self.checkpoint.is_none() {
            let StoredCheckpoint(stored) = self.store.get(&self.key()).await?.unwrap_or_default();
            self.checkpoint = Some(stored);
        }
        Ok(self.checkpoint.unwrap_or_default())
    }

    async fn apply(&mut self, after: Checkpoint, commits: &[Commit]) -> Result<(), Error> {
        for round in self.rounds(commits)? {
            // Concurrent messages share the broker's syncs. None is cancelled, so none can overtake its own
            // retry.
            let topic = &self.topic;
            let publish = |(place, message)| async move { topic.publish(message).await.map(|_| place) };
            let results = join_all(round.into_iter().map(publish)).await;
            self.confirmed.extend(results.iter().flatten());
            if let Some(error) = results.into_iter().find_map(Result::err) {
                return Err(Error::storage(error.outcome(), error));
            }
        }
        self.save(commits.last().map_or(after, Commit::checkpoint)).await
    }

    async fn reset(&mut self) -> Result<(), Error> {
        self.confirmed.clear();
        self.save(Checkpoint::default()).await
    }

    fn availability(&self) -> Availability {
        Box::pin(self.topic.availability().map_err(|error| Error::storage(error.outcome(), error)))
    }
}

impl<T> fmt::Debug for Relay<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Relay").field("name", &self.name).field("topic", &self.topic).finish_non_exhaustive()
    }
}
