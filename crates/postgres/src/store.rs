//! The event store.

use std::sync::Arc;

use async_trait::async_trait;
use quorate_cqrs::store::{Availability, Backend, Erasure};
use quorate_cqrs::{Commit, Error, StreamId};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};
use tokio::sync::watch;

use crate::Postgres;
use crate::batch::{Batched, Batcher};
use crate::database::{Abort, Database, EVENTS, Query, Retry, in_task, signed};

type Work<T> = Result<T, Abort<Error>>;

pub(crate) struct PgStore(pub(crate) Postgres);

/// What the event stores of one [`Postgres`] share.
pub(crate) struct State(Batcher<Append>);

impl State {
    pub(crate) fn new(database: &Arc<Database>) -> Self {
        Self(Batcher::new(database))
    }
}

struct Append(Commit, Vec<u8>);

impl Append {
    fn of(commit: &Commit) -> Self {
        Self(commit.clone(), commit.to_bytes())
    }
}

impl Batched for Append {
    type Key = ();
    type Output = Result<u64, Error>;

    fn bytes(&self) -> usize {
        self.1.len()
    }

    async fn run(
        database: &Database,
        (): &(),
        calls: &[Self],
        retry: Retry,
    ) -> Result<Vec<Self::Output>, crate::Error> {
        let attempt = |retry| {
            database.try_transact(retry, |scope| Box::pin(append_and_number(database, scope.sql(), calls)))
        };
        // A commit's ID shows whether an attempt in doubt has stored it.
        let appended = match attempt(retry).await {
            Err(doubt) if doubt.outcome() == quorate_core::Outcome::Unknown => {
                attempt(Retry::Always).await.map_err(|_| doubt)
            }
            result => result,
        };
        database.wake(Some(EVENTS));
        Ok(appended?.unwrap_or_else(|error| vec![Err(error); calls.len()]))
    }
}

/// Stores commits without positions, and returns a result for each.
async fn append(
    database: &Database,
    sql: &mut PgConnection,
    calls: &[Append],
) -> Work<Vec<Result<(), Error>>> {
    let commits = || calls.iter().map(|Append(commit, _)| commit);
    let statement = "
        SELECT @.append(aggregate, id, expected, version, commit_id, body), CASE WHEN $7 IS NOT NULL THEN pg_notify($7, '0') END IS NULL
        FROM unnest($1, $2, $3, $4, $5, $6) AS c (aggregate, id, expected, version, commit_id, body)";
    let query = keyed(database.query(statement), calls)
        .bind(Vec::from_iter(commits().map(|commit| signed(commit.version()))))
        .bind(Vec::from_iter(commits().map(|commit| commit.checkpoint().commit_id() as i64)))
        .bind(Vec::from_iter(calls.iter().map(|Append(_, body)| &body[..])))
        .bind(database.channel());
    let rows = query.fetch_all(sql).await?;
    let result = |(row, commit): (&PgRow, &Commit)| {
        let (stream, expected) = (commit.stream().clone(), commit.expected_version());
        let actual = row.try_get::<Option<i64>, _>(0)?;
        Ok(actual.map_or(Ok(()), |actual| {
            Err(Error::Conflict { stream, expected, actual: actual.unsigned_abs() })
        }))
    };
    rows.iter().zip(commits()).map(result).collect()
}

/// Binds the commits' primary keys as three arrays.
fn keyed(query: Query, calls: &[Append]) -> Query {
    query
        .bind(Vec::from_iter(calls.iter().map(|Append(commit, _)| commit.stream().aggregate().as_bytes())))
        .bind(Vec::from_iter(calls.iter().map(|Append(commit, _)| commit.stream().id().as_bytes())))
        .bind(Vec::from_iter(calls.iter().map(|Append(commit, _)| signed(commit.expected_version()))))
}

/// The lock that orders positions is taken last, so it is never held during a wait for a user's transaction.
async fn append_and_number(
    database: &Database,
    sql: &mut PgConnection,
    calls: &[Append],
) -> Work<Vec<Result<u64, Error>>> {
    let results = append(database, sql, calls).await?;
    number(database, sql).await?;
    let statement = "
        SELECT (SELECT position FROM @.commits c WHERE (c.aggregate, c.id, c.expected_version) = (k.aggregate, k.id, k.expected))
        FROM unnest($1, $2, $3) AS k (aggregate, id, expected)";
    let rows = keyed(database.query(statement), calls).fetch_all(sql).await?;
    let position = |(result, row): (Result<(), Error>, &PgRow)| match result {
        Ok(()) => Ok(Ok(row.try_get::<i64, _>(0)?.unsigned_abs())),
        Err(conflict) => Ok(Err(conflict)),
    };
    results.into_iter().zip(&rows).map(position).collect()
}

async fn number(database: &Database, sql: &mut PgConnection) -> Work<()> {
    Ok(database.query("SELECT @.number_commits()").execute(sql).await.map(drop)?)
}

pub(crate) async fn append_in(
    database: &Database,
    sql: &mut PgConnection,
    commit: &Commit,
) -> Result<(), Error> {
    database.in_transaction(append(database, sql, &[Append::of(commit)])).await?.remove(0)
}

fn commit(row: &PgRow) -> Work<Commit> {
    Ok(Commit::from_bytes(
        row.try_get::<Option<i64>, _>("position")?.unwrap_or(0).unsigned_abs(),
        row.try_get("body")?,
    )?)
}

fn of_stream(query: Query, stream: &StreamId) -> Query {
    query.bind(stream.aggregate().as_bytes()).bind(stream.id().as_bytes())
}

impl PgStore {
    /// Runs a statement that is safe to repeat. With `sees_commits`, all earlier commits have positions first.
    async fn run<T: Send + 'static>(
        &self,
        sees_commits: bool,
        query: impl Fn(&Database) -> Query + Send + Sync + 'static,
        read: fn(&PgRow) -> Work<T>,
    ) -> Result<Vec<T>, Error> {
        let database = self.0.database().clone();
        in_task(async move {
            let (database, query) = (&*database, &query);
            let ran = database.transact(Retry::Always, |scope| {
                Box::pin(async move {
                    if sees_commits {
                        number(database, scope.sql()).await?;
                    }
                    query(database).fetch_all(scope.sql()).await?.iter().map(read).collect()
                })
            });
            ran.await
        })
        .await
    }
}

#[async_trait]
impl Backend for PgStore {
    async fn append(&self, commit: &Commit) -> Result<u64, Error> {
        self.0.store_state().0.call((), Append::of(commit)).await?
    }

    async fn read_stream(&self, stream: &StreamId, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        let statement = "SELECT position, body FROM @.commits WHERE aggregate = $1 AND id = $2 AND position >= $3 ORDER BY position LIMIT $4";
        let stream = stream.clone();
        self.run(
            true,
            move |database| {
                of_stream(database.query(statement), &stream).bind(signed(from)).bind(signed(limit))
            },
            commit,
        )
        .await
    }

    async fn read_all(&self, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        let statement =
            "SELECT position, body FROM @.commits WHERE position >= $1 ORDER BY position LIMIT $2";
        self.run(
            true,
            move |database| database.query(statement).bind(signed(from)).bind(signed(limit)),
            commit,
        )
        .await
    }

    async fn head(&self) -> Result<u64, Error> {
        let query = |database: &Database| database.query("SELECT coalesce(max(position), 0) FROM @.commits");
        Ok(self.run(true, query, |row| Ok(row.try_get::<i64, _>(0)?.unsigned_abs())).await?.remove(0))
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.0.database().subscribe(EVENTS)
    }

    async fn put(&self, key: &str, value: Vec<u8>) -> Result<(), Error> {
        let statement = "INSERT INTO @.stored_values VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = excluded.value";
        let key = key.to_owned();
        self.run(
            false,
            move |database| database.query(statement).bind(key.as_bytes()).bind(&value),
            |_| Ok(()),
        )
        .await
        .map(drop)
    }

    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        let key = key.to_owned();
        let query = move |database: &Database| {
            database.query("SELECT value FROM @.stored_values WHERE key = $1").bind(key.as_bytes())
        };
        Ok(self.run(false, query, |row| Ok(row.try_get(0)?)).await?.pop())
    }

    fn can_erase(&self) -> bool {
        true
    }

    async fn erase(&self, erasure: &Erasure) -> Result<Option<u64>, Error> {
        let (store, erasure) = (Self(self.0.clone()), erasure.clone());
        in_task(async move {
            let (database, request) = (&**store.0.database(), &erasure);
            let position = database
                .transact(Retry::Always, |scope| Box::pin(erase(database, scope.sql(), request)))
                .await?;
            database.wake(Some(EVENTS));
            // A command that had loaded the stream may have saved a snapshot meanwhile.
            store.run(false, move |database| delete_values(database, &erasure), |_| Ok(())).await?;
            Ok(position)
        })
        .await
    }

    fn availability(&self) -> Availability {
        self.0.availability()
    }
}

/// The marker goes first, so that no commit can come between the erased ones and it.
async fn erase(database: &Database, sql: &mut PgConnection, erasure: &Erasure) -> Work<Option<u64>> {
    let (stream, page) =
        (erasure.stream(), "SELECT position, body FROM @.commits WHERE aggregate = $1 AND id = $2");
    let marker = loop {
        let last =
            of_stream(database.query(&format!("{page} ORDER BY expected_version DESC LIMIT 1")), stream);
        let Some(last) = last.fetch_optional(&mut *sql).await?.as_ref().map(commit).transpose()? else {
            return Ok(None);
        };
        if last.is_erasure() {
            return Ok(Some(last.position()));
        }
        let marker = [Append::of(&erasure.marker(last.version())?)];
        if append(database, sql, &marker).await?[0].is_ok() {
            break marker;
        }
    };
    // Numbering changes these rows too, so its lock comes before theirs.
    let position = append_and_number(database, sql, &marker).await?.remove(0)?;
    let mut version = 0;
    while version < marker[0].0.expected_version() {
        let next = database.query(&format!(
            "{page} AND expected_version >= $3 AND expected_version < $4 ORDER BY expected_version LIMIT 64"
        ));
        let rows = of_stream(next, stream)
            .bind(signed(version))
            .bind(signed(marker[0].0.expected_version()))
            .fetch_all(&mut *sql)
            .await?;
        let remains = rows
            .iter()
            .map(|row| Ok(Append::of(&erasure.remains(&commit(row)?))))
            .collect::<Work<Vec<_>>>()?;
        version = remains.last().map_or(u64::MAX, |Append(last, _)| last.version());
        let replace = "
            UPDATE @.commits c SET body = k.body FROM unnest($1, $2, $3, $4) AS k (aggregate, id, expected, body)
            WHERE (c.aggregate, c.id, c.expected_version) = (k.aggregate, k.id, k.expected)";
        let bodies = Vec::from_iter(remains.iter().map(|Append(_, body)| &body[..]));
        keyed(database.query(replace), &remains).bind(bodies).execute(&mut *sql).await?;
    }
    delete_values(database, erasure).execute(sql).await?;
    Ok(Some(position))
}

fn delete_values(database: &Database, erasure: &Erasure) -> Query {
    // No UTF-8 text has the byte 255.
    let query = database
        .query("DELETE FROM @.stored_values WHERE key = ANY ($1) OR key BETWEEN $2 AND $2 || '\\xff'::bytea");
    query
        .bind(Vec::from_iter(erasure.keys().into_iter().map(String::into_bytes)))
        .bind(erasure.key_prefix().into_bytes())
}
