//! A read model in PostgreSQL tables.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use quorate_core::Backoff;
use quorate_cqrs::store::Availability;
use quorate_cqrs::{Aggregate, BoxError, Checkpoint, Commit, Error, Projection};
use sqlx::{AssertSqlSafe, PgConnection, Row};
use tokio::time::{Instant, sleep};

use crate::Postgres;
use crate::database::{Abort, Database, Retry, Transaction, in_task, lock};
use crate::exclusive::Lock;

/// A read model whose checkpoint is stored in the same transaction as its rows. Clones are cheap.
///
/// Each commit changes the view once, even across crashes or with projectors in several processes. The events
/// can come from any event store.
///
/// ```no_run
/// use std::time::Duration;
/// use quorate_postgres::cqrs::{Projector, Repository};
/// use quorate_postgres::{Postgres, View, sqlx};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Booked(i32);
/// # impl quorate_cqrs::Event for Booked {}
/// # #[derive(Default)]
/// # struct Flight;
/// # impl quorate_cqrs::Aggregate for Flight {
/// #     const NAME: &str = "flight";
/// #     type Command = i32;
/// #     type Event = Booked;
/// #     type Error = &'static str;
/// #     fn decide(&self, &seats: &i32) -> Result<Vec<Booked>, &'static str> { Ok(vec![Booked(seats)]) }
/// #     fn apply(&mut self, _: &Booked) {}
/// # }
///
/// async fn book(postgres: &Postgres) -> Result<i64, Box<dyn std::error::Error>> {
///     let schema = "DROP TABLE IF EXISTS bookings; CREATE TABLE bookings (flight text, seats integer)";
///     let view = View::new(postgres, "bookings", schema)
///         .on::<Flight>(|sql, commit, Booked(seats)| Box::pin(async move {
///             sqlx::query("INSERT INTO bookings VALUES ($1, $2)").bind(commit.stream().id()).bind(seats).execute(sql).await?;
///             Ok(())
///         }))
///         .on_erasure::<Flight>(|sql, commit| Box::pin(async move {
///             sqlx::query("DELETE FROM bookings WHERE flight = $1").bind(commit.stream().id()).execute(sql).await?;
///             Ok(())
///         }));
///     let store = postgres.event_store();
///     let _projector = Projector::start(&store, view.clone());
///
///     let flight = Repository::<Flight>::new(&store).execute("LH400", 2).await?;
///     let mut snapshot = view.read(flight.position, Duration::from_secs(5)).await?;
///     Ok(sqlx::query_scalar("SELECT sum(seats) FROM bookings").fetch_one(&mut *snapshot).await?)
/// }
/// ```
#[derive(Clone)]
#[doc(alias("projection", "read model"))]
pub struct View {
    postgres: Postgres,
    name: Arc<str>,
    schema: Arc<str>,
    handlers: Vec<Handler>,
}

type Handled<'a, E = BoxError> = BoxFuture<'a, Result<(), E>>;
type Handler = Arc<dyn for<'a> Fn(&'a mut PgConnection, &'a Commit) -> Handled<'a, Error> + Send + Sync>;

impl View {
    /// A view with no handlers. `name` identifies its checkpoint.
    ///
    /// `schema` is SQL that leaves the view's tables empty, usually `DROP TABLE IF EXISTS` and
    /// `CREATE TABLE`. It runs when the view is first used and on each rebuild, under the connection's own
    /// search path.
    pub fn new(postgres: &Postgres, name: &str, schema: &str) -> Self {
        Self { postgres: postgres.clone(), name: name.into(), schema: schema.into(), handlers: Vec::new() }
    }

    /// Adds a handler for the events of one kind of aggregate. Events without a handler are skipped.
    ///
    /// An error rolls back the batch, which is then tried again. So a handler must change nothing but the
    /// database.
    #[must_use]
    pub fn on<A: Aggregate>(
        mut self,
        handler: impl for<'a> Fn(&'a mut PgConnection, &'a Commit, A::Event) -> Handled<'a>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let handler = Arc::new(handler);
        self.handlers.push(Arc::new(move |sql, commit| {
            let handler = handler.clone();
            Box::pin(async move {
                for event in commit.events_of::<A>()? {
                    handler(sql, commit, event).await.map_err(Error::handler)?;
                }
                Ok(())
            })
        }));
        self
    }

    /// Adds a handler that deletes the rows of an [erased](quorate_cqrs::EventStore::erase) aggregate of one
    /// kind.
    #[must_use]
    pub fn on_erasure<A: Aggregate>(
        mut self,
        handler: impl for<'a> Fn(&'a mut PgConnection, &'a Commit) -> Handled<'a> + Send + Sync + 'static,
    ) -> Self {
        self.handlers.push(Arc::new(move |sql, commit| {
            let handled =
                (commit.is_erasure() && commit.stream().aggregate() == A::NAME).then(|| handler(sql, commit));
            Box::pin(async move {
                if let Some(handled) = handled { handled.await.map_err(Error::handler) } else { Ok(()) }
            })
        }));
        self
    }

    /// Waits until the view includes the commit at `position`, and returns a read-only transaction on a
    /// snapshot that does. Position 0 accepts any state. The projector may be in another process. Drop the
    /// transaction after your queries: the server ends it if it is idle, or one query runs, for
    /// [`Config::timeout`](crate::Config::timeout). A rebuild of any view waits for it.
    ///
    /// # Errors
    ///
    /// `Timeout`, or `Storage` if the server cannot be used.
    #[doc(alias("read-your-writes", "query"))]
    pub async fn read(
        &self,
        position: u64,
        timeout: Duration,
    ) -> Result<sqlx::Transaction<'static, sqlx::Postgres>, Error> {
        let start = Instant::now();
        let mut backoff = Backoff::doubling(PAUSE_MIN, PAUSE_MAX);
        let mut patience = HANDOVER_MIN;
        loop {
            let view = self.clone();
            let (reached, snapshot) = in_task(async move { view.snapshot(patience).await }).await?;
            if reached >= Some(position) {
                if let Some(snapshot) = lock(&snapshot).take() {
                    return Ok(snapshot);
                }
                // A caller that is always polled late must succeed in the end.
                patience = patience.saturating_mul(2);
                continue;
            }
            drop(snapshot);
            let left = timeout.saturating_sub(start.elapsed());
            if left.is_zero() {
                return Err(Error::timeout(position, reached.unwrap_or(0)));
            }
            sleep(backoff.next_pause().min(left)).await;
        }
    }

    /// Takes a snapshot, and returns its position. It is dropped after `patience`, unless the caller has
    /// taken it out.
    async fn snapshot(
        &self,
        patience: Duration,
    ) -> Result<(Option<u64>, Arc<Mutex<Option<Transaction>>>), Error> {
        let database = self.database();
        let mut snapshot = database
            .begin("ISOLATION LEVEL REPEATABLE READ READ ONLY", database.options(Retry::Never))
            .await?;
        // A table that a rebuild creates or truncates would look empty to the snapshot. `LOCK` comes before
        // that is taken.
        let load = async {
            database.query("LOCK @.checkpoints IN ACCESS SHARE MODE").execute(&mut *snapshot).await?;
            self.load(&mut snapshot, "").await
        };
        let reached = database.in_transaction(load).await?.map(Checkpoint::position);
        let snapshot = Arc::new(Mutex::new(Some(snapshot)));
        let offered = Arc::downgrade(&snapshot);
        tokio::spawn(async move {
            sleep(patience).await;
            drop(offered.upgrade().and_then(|snapshot| lock(&snapshot).take()));
        });
        Ok((reached, snapshot))
    }

    fn database(&self) -> &Database {
        self.postgres.database()
    }

    async fn load(&self, sql: &mut PgConnection, lock: &str) -> Result<Option<Checkpoint>, Abort<Error>> {
        let query = self
            .database()
            .query(&format!("SELECT position, commit_id FROM @.checkpoints WHERE name = $1 {lock}"));
        let Some(row) = query.bind(self.name.as_bytes()).fetch_optional(sql).await? else { return Ok(None) };
        // The casts keep all 64 bits.
        Ok(Some(Checkpoint::new(row.try_get::<i64, _>(0)? as u64, row.try_get::<i64, _>(1)? as u64)))
    }

    /// Empties the view if it is new, or with `always` in any case.
    async fn create(&self, sql: &mut PgConnection, always: bool) -> Result<(), Abort<Error>> {
        let statement = "INSERT INTO @.checkpoints VALUES ($1, 0, 0) ON CONFLICT (name) DO UPDATE SET position = 0, commit_id = 0 WHERE $2";
        if self
            .database()
            .query(statement)
            .bind(self.name.as_bytes())
            .bind(always)
            .execute(&mut *sql)
            .await?
            .rows_affected()
            > 0
        {
            sqlx::raw_sql(AssertSqlSafe(self.schema.to_string())).execute(sql).await?;
        }
        Ok(())
    }

    async fn load_or_create(self) -> Result<Checkpoint, Error> {
        let view = &self;
        let loaded = view.database().transact(Retry::Always, |scope| {
            Box::pin(async move {
                loop {
                    match view.load(scope.sql(), "").await? {
                        Some(checkpoint) => return Ok(checkpoint),
                        None => view.create(scope.sql(), false).await?,
                    }
                }
            })
        });
        loaded.await
    }

    async fn apply_commits(self, after: Checkpoint, commits: Vec<Commit>) -> Result<(), Error> {
        let (view, commits, last) = (&self, &commits, commits.last().map_or(after, Commit::checkpoint));
        let applied = view.database().transact(Retry::Always, |scope| {
            Box::pin(async move {
                if view.load(scope.sql(), "FOR UPDATE").await? != Some(after) {
                    return Ok(());
                }
                for commit in commits {
                    for handler in &view.handlers {
                        handler(scope.sql(), commit).await?;
                    }
                }
                // This comes last, so it fails if a handler has ignored an error that aborted the
                // transaction.
                let save = view
                    .database()
                    .query("UPDATE @.checkpoints SET position = $2, commit_id = $3 WHERE name = $1");
                save.bind(view.name.as_bytes())
                    .bind(last.position() as i64)
                    .bind(last.commit_id() as i64)
                    .execute(scope.sql())
                    .await?;
                Ok(())
            })
        });
        applied.await
    }

    async fn recreate(self) -> Result<(), Error> {
        let view = &self;
        let reset = view.database().exclusively(Lock::Checkpoints, |scope| {
            Box::pin(async move {
                view.database().query("LOCK @.checkpoints").execute(scope.sql()).await?;
                view.create(scope.sql(), true).await
            })
        });
        reset.await
    }
}

#[async_trait]
impl Projection for View {
    async fn checkpoint(&mut self) -> Result<Checkpoint, Error> {
        in_task(self.clone().load_or_create()).await
    }

    async fn apply(&mut self, after: Checkpoint, commits: &[Commit]) -> Result<(), Error> {
        in_task(self.clone().apply_commits(after, commits.to_vec())).await
    }

    async fn reset(&mut self) -> Result<(), Error> {
        in_task(self.clone().recreate()).await
    }

    fn availability(&self) -> Availability {
        self.postgres.availability()
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("name", &self.name).finish_non_exhaustive()
    }
}

/// How long a snapshot first waits for a reader that is not being polled.
const HANDOVER_MIN: Duration = Duration::from_millis(50);
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(50);
