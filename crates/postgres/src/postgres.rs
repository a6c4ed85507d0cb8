use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use quorate_core::Checkable;
use quorate_cqrs::{self as cqrs, Commit, EventStore, StreamId};
use quorate_driver::handle::{Events, Handle, Observer, Publisher, Stop, Task, Unhealthy, Watch};
use quorate_messaging::broker::{Availability, Due, Published};
use quorate_messaging::{self as messaging, Broker, Delivery, Message, Payload, Topic};
use sqlx::{PgConnection, PgPool};
use tokio::time::Instant;

use crate::background::{self, Event, Status};
use crate::broker::PgBroker;
use crate::database::{self, Database};
use crate::{Config, Error, broker, migrate, store};

/// A schema of queues and events in a PostgreSQL database. Clones share it. See the [example](crate#example).
///
/// A background task lives as long as any clone, broker or event store. As a [`Handle`], it is healthy while the server
/// answers a check every 2 s. After a shutdown, calls fail as closed, and the pool stays open.
///
/// # Your own transactions
///
/// The methods that take a connection run in its current transaction, at any isolation level, and take effect when that
/// commits. After an error that has an [`Error`] as its source, roll the transaction back. After other errors it can go on.
#[derive(Clone)]
pub struct Postgres(Arc<Shared>);

struct Shared {
    database: Arc<Database>,
    broker: broker::State,
    store: store::State,
    observer: Observer<Status, Event>,
    task: Task,
}

impl Postgres {
    /// Opens the schema `quorate`, and creates or migrates it if need be. Many processes may do so at once.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn open(pool: &PgPool) -> Result<Self, Error> {
        Self::open_with(pool, Config::default()).await
    }

    /// Like [`open`](Self::open), with other settings.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn open_with(pool: &PgPool, config: Config) -> Result<Self, Error> {
        config.check()?;
        let database = Arc::new(Database::new(pool.clone(), config));
        let shared = database.clone();
        database::in_task(async move { migrate::migrate(&shared).await }).await?;
        let publisher = Publisher::new(Status::default());
        let (observer, shared) = (publisher.observer(), database.clone());
        let task = Task::spawn(|shutdown| async move {
            tokio::select! {
                biased;
                () = shutdown.requested() => Ok(()),
                error = background::run(shared, publisher) => Err(error),
            }
        });
        let (broker, store) = (broker::State::new(&database), store::State::new(&database));
        Ok(Self(Arc::new(Shared { database, broker, store, observer, task })))
    }

    /// The broker, for `Queue::attach` and `Topic::attach`.
    pub fn broker(&self) -> Arc<dyn Broker> {
        Arc::new(PgBroker(self.clone()))
    }

    /// The event store. Create it once and clone it, so that commands for one aggregate take turns.
    pub fn event_store(&self) -> EventStore {
        EventStore::new(store::PgStore(self.clone()))
    }

    /// Publishes a message in your transaction. A rollback leaves no message and no ID, but a gap in the sequence numbers.
    /// For a queue, pass `queue.topic()`.
    ///
    /// # Errors
    ///
    /// As for `Topic::publish`. `Invalid` for a topic of another schema.
    #[doc(alias("outbox", "enqueue"))]
    pub async fn publish<T: Payload>(
        &self,
        transaction: &mut PgConnection,
        topic: &Topic<T>,
        message: Message<T>,
    ) -> Result<Published, messaging::Error> {
        broker::publish_in(self, transaction, self.own(topic)?, encode(message)?, None).await
    }

    /// Like [`publish`](Self::publish), with a delay from now.
    ///
    /// # Errors
    ///
    /// As for `Topic::publish_after`.
    pub async fn publish_after<T: Payload>(
        &self,
        transaction: &mut PgConnection,
        topic: &Topic<T>,
        message: Message<T>,
        delay: Duration,
    ) -> Result<Published, messaging::Error> {
        broker::publish_in(self, transaction, self.own(topic)?, encode(message)?, Some(Due::After(delay)))
            .await
    }

    /// Acknowledges a delivery in your transaction, so that its effects there happen exactly once. No other consumer gets the
    /// message while the transaction is open. After a rollback, nack the delivery or let its lease end.
    ///
    /// Above `READ COMMITTED`, it fails with a serialization error if the lease was extended after the transaction began.
    ///
    /// # Errors
    ///
    /// `LeaseLost` if another consumer may have the message: roll back. `Invalid` for a delivery from another broker.
    pub async fn ack<T>(
        &self,
        transaction: &mut PgConnection,
        delivery: &Delivery<T>,
    ) -> Result<(), messaging::Error> {
        broker::ack_in(self, transaction, delivery.lease()).await
    }

    /// Appends events in your transaction, and returns the stream's new version. They get their position after the commit, so
    /// projections see them however late that is.
    ///
    /// # Errors
    ///
    /// As for `EventStore::append`.
    pub async fn append<E: cqrs::Event>(
        &self,
        transaction: &mut PgConnection,
        stream: &StreamId,
        expected_version: u64,
        events: &[E],
    ) -> Result<u64, cqrs::Error> {
        let commit = Commit::prepare(stream, expected_version, events)?;
        store::append_in(self.database(), transaction, &commit).await.map(|()| commit.version())
    }

    /// Commits your transaction within the timeout. Unlike sqlx's error, this one says whether it may have committed. For a
    /// nested transaction, it only releases the savepoint.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] or [`Error::Refused`], also if an earlier statement has failed, which a plain `COMMIT` would not
    /// report.
    pub async fn commit(&self, mut transaction: sqlx::Transaction<'_, sqlx::Postgres>) -> Result<(), Error> {
        let (database, deadline) = (self.database(), Instant::now() + self.database().config.timeout);
        let checked =
            tokio::time::timeout_at(deadline, sqlx::raw_sql("SELECT").execute(&mut *transaction)).await;
        checked
            .map_err(|_| Error::timed_out(quorate_core::Outcome::NotDone, "before the commit"))?
            .map_err(|error| Error::of(error, false))?;
        database::commit(transaction, deadline).await?;
        if !database.config.notify {
            database.wake(None);
        }
        Ok(())
    }

    fn own<'a, T: Payload>(&self, topic: &'a Topic<T>) -> Result<&'a str, messaging::Error> {
        match messaging::internal::postgres_schema(topic)
            .filter(|other| *other != self.database().config.schema)
        {
            Some(other) => Err(messaging::Error::Invalid {
                field: "topic",
                reason: format!("it is in the schema {other:?}"),
            }),
            None => Ok(topic.name()),
        }
    }

    pub(crate) fn database(&self) -> &Arc<Database> {
        &self.0.database
    }

    pub(crate) fn broker_state(&self) -> &broker::State {
        &self.0.broker
    }

    pub(crate) fn store_state(&self) -> &store::State {
        &self.0.store
    }

    pub(crate) fn availability<E: From<Error> + Send + 'static>(&self) -> Availability<E> {
        let reports =
            self.watch().map(|status| status.error).chain(futures_util::stream::iter([Some(Error::Closed)]));
        Box::pin(reports.map(|error| error.map_or(Ok(()), |error| Err(error.into()))))
    }
}

fn encode<T: Payload>(message: Message<T>) -> Result<Message, messaging::Error> {
    let body = message.body.encode().map_err(|error| messaging::Error::Encode(error.into()))?;
    Ok(message.with_body(body))
}

impl Handle for Postgres {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.0.observer.status()
    }

    fn watch(&self) -> Watch<Status> {
        self.0.observer.watch()
    }

    fn events(&self) -> Events<Event> {
        self.0.observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.0.task.health()?;
        self.status().error.map_or(Ok(()), |error| Err(Unhealthy::new(error.to_string())))
    }

    async fn shutdown(&self) -> Stop {
        self.0.database.close();
        self.0.task.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.0.task.stopped().await
    }
}

impl fmt::Debug for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Postgres").field(&self.0.database.config).finish()
    }
}
