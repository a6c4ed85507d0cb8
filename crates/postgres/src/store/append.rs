//! Stores commits, and gives them their positions.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Outcome;
use quorate_cqrs::{Commit, Error};
use sqlx::{PgConnection, Row};
use tokio::time::{Instant, sleep};

use super::Work;
use crate::batch::Batched;
use crate::database::{Database, Options, Query, Retry, signed};
use crate::signals::EVENTS;

pub(super) struct Append(pub(super) Commit, pub(super) Vec<u8>);

/// The position of each commit, or its conflict.
type Positions = Vec<Result<u64, Error>>;

impl Append {
    pub(super) fn of(commit: &Commit) -> Self {
        Self(commit.clone(), commit.to_bytes())
    }

    /// The cast keeps all 64 bits.
    fn id(&self) -> i64 {
        self.0.checkpoint().commit_id() as i64
    }

    /// Reads a row of [`statement`].
    pub(super) fn result(&self, row: &sqlx::postgres::PgRow) -> Work<Result<(), Error>> {
        let stream = self.0.stream().clone();
        let expected = self.0.expected_version();
        let actual = row.try_get::<Option<i64>, _>(0)?;
        Ok(actual.map_or(Ok(()), |actual| {
            Err(Error::Conflict { stream, expected, actual: actual.unsigned_abs() })
        }))
    }
}

impl Batched for Append {
    type Key = ();
    type Output = Result<u64, Error>;

    fn bytes(&self) -> usize {
        self.1.len()
    }

    /// A commit's ID shows whether an attempt in doubt has stored it.
    async fn run(
        database: &Database,
        (): &(),
        calls: &[Self],
        mut options: Options,
    ) -> Result<Positions, crate::Error> {
        let mut doubt = None;
        loop {
            match store_and_number(database, calls, options).await {
                Ok(positions) => return Ok(positions),
                Err(error) if error.outcome() == Outcome::Unknown && Instant::now() < options.deadline => {
                    doubt.get_or_insert(error);
                }
                Err(error) => return Err(doubt.unwrap_or(error)),
            }
            options = Options { deadline: options.deadline, ..database.options(Retry::Always) };
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// The numbering is a second transaction, which needs nothing from this process while it has the lock, and
/// serves all processes at once.
async fn store_and_number(
    database: &Database,
    calls: &[Append],
    options: Options,
) -> Result<Positions, crate::Error> {
    let stored =
        database.try_transact(options, |scope| Box::pin(store(database, scope.sql(), calls))).await?;
    let (mut positions, head) = stored.unwrap_or_else(|error| (vec![Err(error); calls.len()], 0));
    let unnumbered = calls.iter().zip(&mut positions).filter(|(_, position)| matches!(position, Ok(0)));
    let unnumbered = Vec::from_iter(unnumbered.map(|(call, position)| (call.id(), position)));
    if unnumbered.is_empty() {
        return Ok(positions);
    }
    let ids = Vec::from_iter(unnumbered.iter().map(|(id, _)| id.to_string())).join(",");
    let once = Options { deadline: options.deadline, ..database.options(Retry::Never) };
    let rows = database.execute(once, &format!("SELECT * FROM @.positions({head}, '{{{ids}}}')")).await;
    database.signals.announce(EVENTS);
    let rows = rows.map_err(crate::Error::in_doubt)?;
    let numbered = BTreeMap::<i64, i64>::from_iter(
        rows.iter().filter_map(|row| row.try_get(0).ok().zip(row.try_get(1).ok())),
    );
    for (id, position) in unnumbered {
        let missing =
            || crate::Error::timed_out(Outcome::Unknown, "while earlier commits got their positions");
        *position = Ok(numbered.get(&id).ok_or_else(missing)?.unsigned_abs());
    }
    Ok(positions)
}

/// Returns position 0 for each new commit, and the store's last position.
async fn store(database: &Database, sql: &mut PgConnection, calls: &[Append]) -> Work<(Positions, i64)> {
    let mut stored = statement(database, calls, database.channel_if_quiet()).fetch_all(&mut *sql).await?;
    stored.sort_by_cached_key(|row| row.try_get::<i64, _>("number").ok());
    let find = "
        SELECT (SELECT position FROM @.commits c WHERE (c.aggregate, c.id, c.expected_version) = (k.aggregate, k.id, k.expected)),
          (SELECT coalesce(max(position), 0) FROM @.commits)
        FROM unnest($1, $2, $3) AS k (aggregate, id, expected)";
    let mut positions = Vec::new();
    let mut head = 0;
    for ((call, stored), found) in
        calls.iter().zip(&stored).zip(keyed(database.query(find), calls).fetch_all(sql).await?)
    {
        let position = found.try_get::<Option<i64>, _>(0)?.unwrap_or(0).unsigned_abs();
        positions.push(call.result(stored)?.map(|()| position));
        head = found.try_get(1)?;
    }
    Ok((positions, head))
}

/// Stores commits without positions, in the order of their streams so that batches cannot deadlock. It has a
/// row for each.
pub(super) fn statement(database: &Database, calls: &[Append], channel: Option<&str>) -> Query {
    let statement = "
        SELECT @.append(aggregate, id, expected, version, commit_id, body), number, CASE WHEN $7 IS NOT NULL THEN pg_notify($7, '0') END IS NULL
        FROM unnest($1, $2, $3, $4, $5, $6) WITH ORDINALITY AS c (aggregate, id, expected, version, commit_id, body, number)
        ORDER BY aggregate, id, number";
    keyed(database.query(statement), calls)
        .bind(Vec::from_iter(calls.iter().map(|Append(commit, _)| signed(commit.version()))))
        .bind(Vec::from_iter(calls.iter().map(Append::id)))
        .bind(Vec::from_iter(calls.iter().map(|Append(_, body)| &body[..])))
        .bind(channel)
}

/// Binds the commits' primary keys as three arrays.
pub(super) fn keyed(query: Query, calls: &[Append]) -> Query {
    query
        .bind(Vec::from_iter(calls.iter().map(|Append(commit, _)| commit.stream().aggregate().as_bytes())))
        .bind(Vec::from_iter(calls.iter().map(|Append(commit, _)| commit.stream().id().as_bytes())))
        .bind(Vec::from_iter(calls.iter().map(|Append(commit, _)| signed(commit.expected_version()))))
}

/// Stores one commit without a position, in a transaction that goes on.
pub(super) async fn append_one(
    database: &Database,
    sql: &mut PgConnection,
    commit: &Commit,
) -> Work<Result<(), Error>> {
    let calls = [Append::of(commit)];
    calls[0].result(&statement(database, &calls, database.channel()).fetch_one(sql).await?)
}

pub(crate) async fn append_in(
    database: &Database,
    sql: &mut PgConnection,
    commit: &Commit,
) -> Result<(), Error> {
    database.in_transaction(append_one(database, sql, commit)).await?
}

const RETRY_PAUSE: Duration = Duration::from_millis(20);
