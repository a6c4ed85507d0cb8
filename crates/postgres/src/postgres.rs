use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use quorate_core::Checkable;
use quorate_cqrs::{
    self as cqrs, Aggregate, CommandError, CommandOptions, Commit, EventStore, Repository, StreamId,
    Versioned,
};
use quorate_driver::handle::{Events, Handle, Observer, Publisher, Stop, Task, Unhealthy, Watch};
use quorate_messaging::broker::{Availability, Due, Published};
use quorate_messaging::{self as messaging, Broker, Delivery, Failure, Message, Payload, Topic};
use sqlx::{PgConnection, PgPool};
use tokio::time::Instant;

use crate::background::{self, Event, Status};
use crate::broker::PgBroker;
use crate::database::{self, Database};
use crate::{Config, Error, broker, handler_transaction, migrate, store};

/// A schema of queues and events in a PostgreSQL database. Clones share it. See the [example](crate#example).
///
/// A background task lives as long as any clone, broker or event store. As a [`Handle`], it is healthy while
/// the server answers a check every 2 s. After a shutdown, calls fail as closed, and the pool stays open.
///
/// # Your own transactions
///
/// The methods that take a connection run in its current transaction, at any isolation level, and take effect
/// when that commits. After an error that has an [`Error`] as its source, roll the transaction back. After
/// other errors it can go on.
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
        let observer = publisher.observer();
        let shared = database.clone();
        let task = Task::spawn(|shutdown| async move {
            let result = tokio::select! {
                biased;
                () = shutdown.requested() => Ok(()),
                error = background::run(shared.clone(), publisher) => Err(error),
            };
            shared.connections.close_reserve().await;
            result
        });
        let broker = broker::State::new(&database);
        let store = store::State::new(&database);
        Ok(Self(Arc::new(Shared { database, broker, store, observer, task })))
    }

    /// The broker, for `Queue::attach` and `Topic::attach`.
    pub fn broker(&self) -> Arc<dyn Broker> {
        Arc::new(PgBroker(self.clone()))
    }

    /// The event store. Create it once and clone it, so that commands for one aggregate take turns.
    pub fn event_store(&self) -> EventStore {
        EventStore::new(store::PgStore::new(self.clone()))
    }

    /// Publishes a message in your transaction. A rollback leaves no message and no ID, but a gap in the
    /// sequence numbers. For a queue, pass `queue.topic()`.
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

    /// Acknowledges a delivery in your transaction, so that its effects there happen exactly once. No other
    /// consumer gets the message while the transaction is open. After a rollback, nack the delivery or let
    /// its lease end.
    ///
    /// Above `READ COMMITTED`, begin the transaction after you receive the delivery. A lease that has run out
    /// then still counts, unless the message was delivered again.
    ///
    /// # Errors
    ///
    /// `LeaseLost` if another consumer may have the message: roll back. `Invalid` for a delivery from another
    /// broker.
    pub async fn ack<T>(
        &self,
        transaction: &mut PgConnection,
        delivery: &Delivery<T>,
    ) -> Result<(), messaging::Error> {
        broker::ack_in(self.database(), transaction, &delivery.lease().receipt).await
    }

    /// Makes a handler for a `Worker` that runs in a transaction, which also acknowledges the message. So its
    /// effects in this database happen exactly once. A failure rolls the transaction back, and the message is
    /// retried as usual.
    ///
    /// Each running handler holds a connection of the pool. The transaction has the connection's default
    /// isolation level, unless the handler starts with `SET TRANSACTION`. See the [example](crate#example).
    ///
    /// The server enforces the worker's `handler_timeout` too, as the transaction's `statement_timeout` and
    /// `idle_in_transaction_session_timeout`, unless yours are shorter. If a statement still runs 2 s after
    /// its handler was cancelled, its session is terminated. So the locks of a failed attempt do not outlast
    /// it for long.
    #[doc(alias("exactly-once", "transactional worker"))]
    pub fn transactional<T: Send + 'static, H>(
        &self,
        handler: H,
    ) -> impl Fn(Message<T>) -> BoxFuture<'static, Result<(), Failure>> + Send + Sync + use<T, H>
    where
        H: for<'a> Fn(&'a mut PgConnection, Message<T>) -> BoxFuture<'a, Result<(), Failure>>
            + Send
            + Sync
            + 'static,
    {
        let shared = Arc::new((self.clone(), handler));
        move |message| {
            let shared = shared.clone();
            Box::pin(async move {
                let (postgres, handler) = &*shared;
                let receipt = messaging::internal::current_receipt()
                    .ok_or("a transactional handler must run in its worker's task")?;
                let database = postgres.database();
                let mut opened = handler_transaction::open(database).await?;
                let mut transaction = opened.begin(messaging::internal::handler_time_left()).await?;
                handler(&mut transaction, message).await?;
                let finish = async {
                    // Once the message is locked, the end of its lease does not free it.
                    let limit = format!(
                        "SET LOCAL idle_in_transaction_session_timeout = {}",
                        database.config.timeout.as_millis()
                    );
                    sqlx::raw_sql(sqlx::AssertSqlSafe(limit)).execute(&mut *transaction).await?;
                    broker::ack_in(database, &mut transaction, &receipt).await?;
                    // The acknowledgement has shown that no earlier statement failed.
                    Ok(postgres.commit_checked(transaction, Instant::now() + database.config.timeout).await?)
                };
                messaging::internal::note_acknowledgement(true);
                finish.await.inspect_err(|_| messaging::internal::note_acknowledgement(false))
            })
        }
    }

    /// Runs a command in your transaction, with the repository's settings. It sees the transaction's earlier
    /// events, and needs no other connection.
    ///
    /// The events get their position after the commit, so the result's is 0. To wait for a view then, use
    /// `EventStore::head`.
    ///
    /// # Errors
    ///
    /// As for `Repository::execute_with`.
    pub async fn execute<A: Aggregate>(
        &self,
        transaction: &mut PgConnection,
        repository: &Repository<A>,
        id: &str,
        command: A::Command,
        options: CommandOptions,
    ) -> Result<Versioned<A>, CommandError<A::Error>> {
        store::in_transaction(self, transaction, |store| async move {
            repository.on_store(store).execute_with(id, command, options).await
        })
        .await
    }

    /// Loads an aggregate as your transaction sees it.
    ///
    /// # Errors
    ///
    /// As for `Repository::load`.
    pub async fn load<A: Aggregate>(
        &self,
        transaction: &mut PgConnection,
        repository: &Repository<A>,
        id: &str,
    ) -> Result<Versioned<A>, cqrs::Error> {
        store::in_transaction(
            self,
            transaction,
            |store| async move { repository.on_store(store).load(id).await },
        )
        .await
    }

    /// Appends events in your transaction, and returns the stream's new version. They get their position
    /// after the commit, so projections see them however late that is.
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

    /// Commits your transaction within the timeout. Unlike sqlx's error, this one says whether it may have
    /// committed. For a nested transaction, it only releases the savepoint.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] or [`Error::Refused`], also if an earlier statement has failed, which a plain
    /// `COMMIT` would not report.
    pub async fn commit(&self, mut transaction: sqlx::Transaction<'_, sqlx::Postgres>) -> Result<(), Error> {
        let deadline = Instant::now() + self.database().config.timeout;
        let checked =
            tokio::time::timeout_at(deadline, sqlx::raw_sql("SELECT").execute(&mut *transaction)).await;
        checked
            .map_err(|_| Error::timed_out(quorate_core::Outcome::NotDone, "before the commit"))?
            .map_err(|error| Error::of(error, false))?;
        self.commit_checked(transaction, deadline).await
    }

    /// Commits a transaction in which no statement has failed.
    async fn commit_checked(
        &self,
        transaction: sqlx::Transaction<'_, sqlx::Postgres>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let database = self.database();
        database::commit(transaction, deadline).await?;
        if !database.config.notify {
            database.signals.wake(None);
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
