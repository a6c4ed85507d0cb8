//! The event store.

mod append;
mod erase;
mod transaction;

use std::sync::Arc;

use async_trait::async_trait;
use quorate_cqrs::store::{Availability, Backend, Erasure, PROVISIONAL};
use quorate_cqrs::{Commit, Error, StreamId};
use sqlx::Row;
use sqlx::postgres::PgRow;
use tokio::sync::watch;

use self::append::Append;
pub(crate) use self::append::append_in;
use self::transaction::Statements;
pub(crate) use self::transaction::in_transaction;
use crate::Postgres;
use crate::batch::Batcher;
use crate::database::{Abort, Database, Query, Retry, in_task, signed};
use crate::signals::EVENTS;

type Work<T> = Result<T, Abort<Error>>;

pub(crate) struct PgStore {
    postgres: Postgres,
    /// The user's transaction, if the calls run in one.
    transaction: Option<Statements>,
}

/// What the event stores of one [`Postgres`] share.
pub(crate) struct State(Batcher<Append>);

impl State {
    pub(crate) fn new(database: &Arc<Database>) -> Self {
        Self(Batcher::new(database))
    }
}

/// A commit without a position gets a provisional one.
fn commit(row: &PgRow) -> Work<Commit> {
    let provisional = PROVISIONAL + row.try_get::<i64, _>("expected_version")?.unsigned_abs();
    let position = row.try_get::<Option<i64>, _>("position")?.map_or(provisional, i64::unsigned_abs);
    Ok(Commit::from_bytes(position, row.try_get("body")?)?)
}

fn of_stream(query: Query, stream: &StreamId) -> Query {
    query.bind(stream.aggregate().as_bytes()).bind(stream.id().as_bytes())
}

impl PgStore {
    pub(crate) fn new(postgres: Postgres) -> Self {
        Self { postgres, transaction: None }
    }

    /// Runs a statement that is safe to repeat.
    async fn run<T: Send + 'static>(
        &self,
        query: impl Fn(&Database) -> Query + Send + Sync + 'static,
        read: impl Fn(&PgRow) -> Work<T> + Send + Sync + 'static,
    ) -> Result<Vec<T>, Error> {
        let database = self.postgres.database().clone();
        if let Some(transaction) = &self.transaction {
            let rows = transaction.run(query(&database)).await?;
            return database.in_transaction(async { rows.iter().map(&read).collect() }).await;
        }
        in_task(async move {
            let database = &*database;
            let query = &query;
            let read = &read;
            let ran = database.transact(Retry::Always, |scope| {
                Box::pin(
                    async move { query(database).fetch_all(scope.sql()).await?.iter().map(read).collect() },
                )
            });
            ran.await
        })
        .await
    }

    /// Gives all earlier commits their positions. The user's transaction must not hold the lock for that.
    async fn number(&self) -> Result<(), Error> {
        if self.transaction.is_some() {
            return Ok(());
        }
        let database = self.postgres.database().clone();
        in_task(async move {
            Ok(database
                .execute(database.options(Retry::Always), "SELECT @.number_commits()")
                .await
                .map(drop)?)
        })
        .await
    }

    /// Includes the commits without a position.
    async fn read_page(&self, stream: &StreamId, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        // Only the index by stream has the subquery's order. With equalities, a large stream would be sought
        // among all commits.
        let statement = "
            SELECT position, expected_version, body FROM @.commits WHERE aggregate = $1 AND id = $2 AND expected_version >= coalesce((
              SELECT CASE WHEN (aggregate, id) = ($1, $2) THEN version END FROM @.commits
              WHERE (aggregate, id, position) < ($1, $2, $3) AND position IS NOT NULL
              ORDER BY aggregate DESC, id DESC, position DESC LIMIT 1), $4)
            ORDER BY expected_version LIMIT $5";
        let is_provisional = self.transaction.is_some() && from >= PROVISIONAL;
        let stream = stream.clone();
        let bounds = if is_provisional { [0, from - PROVISIONAL] } else { [from, 0] };
        let query = move |database: &Database| {
            of_stream(database.query(statement), &stream)
                .bind(signed(bounds[0]))
                .bind(signed(bounds[1]))
                .bind(signed(limit))
        };
        self.run(query, commit).await
    }
}

#[async_trait]
impl Backend for PgStore {
    async fn append(&self, commit: &Commit) -> Result<u64, Error> {
        if self.transaction.is_none() {
            return self.postgres.store_state().0.call((), Append::of(commit)).await?;
        }
        let call = Append::of(commit);
        let calls = [Append::of(commit)];
        let query = move |database: &Database| append::statement(database, &calls, database.channel());
        let results = self.run(query, move |row| call.result(row)).await?;
        results.into_iter().collect::<Result<(), Error>>().map(|()| PROVISIONAL + commit.expected_version())
    }

    async fn read_stream(&self, stream: &StreamId, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        let has_position = |commit: &Commit| commit.position() < PROVISIONAL;
        let commits = self.read_page(stream, from, limit).await?;
        if self.transaction.is_some() || commits.iter().all(has_position) {
            return Ok(commits);
        }
        self.number().await?;
        Ok(self.read_page(stream, from, limit).await?.into_iter().take_while(has_position).collect())
    }

    async fn read_all(&self, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        self.number().await?;
        let statement = "SELECT position, expected_version, body FROM @.commits WHERE position >= $1 ORDER BY position LIMIT $2";
        self.run(move |database| database.query(statement).bind(signed(from)).bind(signed(limit)), commit)
            .await
    }

    async fn head(&self) -> Result<u64, Error> {
        self.number().await?;
        let query = |database: &Database| database.query("SELECT coalesce(max(position), 0) FROM @.commits");
        Ok(self.run(query, |row| Ok(row.try_get::<i64, _>(0)?.unsigned_abs())).await?.remove(0))
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.postgres.database().signals.subscribe(EVENTS)
    }

    async fn put(&self, key: &str, value: Vec<u8>) -> Result<(), Error> {
        let statement = "INSERT INTO @.stored_values VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = excluded.value";
        let key = key.to_owned();
        self.run(move |database| database.query(statement).bind(key.as_bytes()).bind(&value), |_| Ok(()))
            .await
            .map(drop)
    }

    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        let key = key.to_owned();
        let query = move |database: &Database| {
            database.query("SELECT value FROM @.stored_values WHERE key = $1").bind(key.as_bytes())
        };
        Ok(self.run(query, |row| Ok(row.try_get(0)?)).await?.pop())
    }

    async fn confirm(&self) -> Result<(), Error> {
        self.run(|database| database.query("SELECT @.confirm()"), |_| Ok(())).await.map(drop)
    }

    fn can_erase(&self) -> bool {
        true
    }

    async fn erase(&self, erasure: &Erasure) -> Result<Option<u64>, Error> {
        in_task(erase::erase(Self::new(self.postgres.clone()), erasure.clone())).await
    }

    fn availability(&self) -> Availability {
        self.postgres.availability()
    }
}
