//! Inspects a group's backlog, and resolves its dead letters.

use std::time::Duration;

use quorate_messaging::broker::{DeadLetter, Resolution, Stats};
use quorate_messaging::{Message, internal};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};

use super::catalog::{self, require_group};
use super::publish::{Publish, store_one};
use super::{Result, Work, duration, message, text};
use crate::database::{Database, Retry, signed};

/// Does what is due in a group: removes old messages, and dead-letters those that have had their last
/// attempt.
pub(super) async fn sweep(database: &Database, sql: &mut PgConnection, group: i32) -> Work<()> {
    database.query("SELECT @.sweep(g) FROM @.groups g WHERE id = $1").bind(group).execute(sql).await?;
    Ok(())
}

/// Sweeps a group, then runs a statement whose parameters are the group's ID and `numbers`.
async fn select<T>(
    database: &Database,
    (topic, group): (&str, &str),
    retry: Retry,
    statement: &str,
    numbers: &[i64],
    read: fn(&PgRow) -> Work<T>,
) -> Result<Vec<T>> {
    let id = catalog::group(database, topic, group).await?.id;
    let selected = database.transact(retry, |scope| {
        Box::pin(async move {
            sweep(database, scope.sql(), id).await?;
            let query =
                numbers.iter().fold(database.query(statement).bind(id), |query, number| query.bind(number));
            query.fetch_all(scope.sql()).await?.iter().map(read).collect()
        })
    });
    selected.await
}

fn count(row: &PgRow, column: usize) -> Work<u64> {
    Ok(row.try_get::<i64, _>(column)?.unsigned_abs())
}

pub(super) async fn stats(database: &Database, topic: &str, group: &str) -> Result<Stats> {
    let statement = "
        SELECT @.backlog_size($1), (SELECT count(*) FROM @.deliveries WHERE group_id = $1 AND attempt > 0),
          (SELECT count(*) FROM @.dead_letters WHERE group_id = $1), (SELECT coalesce(sum(count), 0)::bigint FROM @.drops WHERE group_id = $1)";
    let read = |row: &PgRow| {
        let mut stats = Stats::default();
        [stats.lag, stats.in_flight, stats.dead_letters, stats.dropped] =
            [count(row, 0)?, count(row, 1)?, count(row, 2)?, count(row, 3)?];
        Ok(stats)
    };
    Ok(select(database, (topic, group), Retry::Always, statement, &[], read).await?.remove(0))
}

pub(super) async fn list(
    database: &Database,
    topic: &str,
    group: &str,
    after: u64,
    max: usize,
) -> Result<Vec<Message>> {
    let statement = "
        SELECT m.*, d.attempt FROM (SELECT * FROM @.deliveries WHERE group_id = $1 AND seq > $2 ORDER BY seq LIMIT $3) d,
          LATERAL (SELECT * FROM @.messages WHERE topic = (SELECT topic FROM @.groups WHERE id = $1) AND seq = d.seq OFFSET 0) m
        ORDER BY d.seq";
    select(
        database,
        (topic, group),
        Retry::Always,
        statement,
        &[signed(after), signed(max.min(PAGE_MAX))],
        message,
    )
    .await
}

pub(super) async fn oldest_age(database: &Database, topic: &str, group: &str) -> Result<Option<Duration>> {
    // The candidates are the first new delivery, those that were tried, and the lowest, which may wait for
    // its key.
    let statement = "
        SELECT @.now_us() - min(coalesce(m.due_at, m.published_at)) FROM @.messages m
        WHERE m.topic = (SELECT topic FROM @.groups WHERE id = $1) AND m.seq = ANY (ARRAY(
          (SELECT seq FROM @.deliveries WHERE group_id = $1 AND attempt = 0 AND visible_at IS NOT NULL ORDER BY visible_at LIMIT 1)
          UNION ALL SELECT seq FROM @.deliveries WHERE group_id = $1 AND attempt > 0
          UNION ALL SELECT min(seq) FROM @.deliveries WHERE group_id = $1))";
    let read = |row: &PgRow| Ok(row.try_get::<Option<i64>, _>(0)?.filter(|age| *age >= 0).map(duration));
    Ok(select(database, (topic, group), Retry::Always, statement, &[], read).await?.remove(0))
}

pub(super) async fn dead_letters(
    database: &Database,
    topic: &str,
    group: &str,
    after: u64,
    max: usize,
) -> Result<Vec<DeadLetter>> {
    let statement =
        "SELECT * FROM @.dead_letters WHERE group_id = $1 AND letter > $2 ORDER BY letter LIMIT $3";
    let read = |row: &PgRow| {
        let reason = text(row, "reason")?.unwrap_or_else(|| internal::EXHAUSTED.to_owned());
        Ok(DeadLetter::new(row.try_get::<i64, _>("letter")?.unsigned_abs(), message(row)?, reason))
    };
    select(database, (topic, group), Retry::Always, statement, &[signed(after), signed(max)], read).await
}

pub(super) async fn resolve(
    database: &Database,
    topic: &str,
    group: &str,
    id: u64,
    resolution: Resolution,
) -> Result<()> {
    let resolved = database.transact(Retry::IfNotDone, |scope| {
        Box::pin(async move {
            let found = require_group(database, scope.sql(), topic, group).await?;
            let take =
                database.query("DELETE FROM @.dead_letters WHERE group_id = $1 AND letter = $2 RETURNING *");
            let row = take.bind(found.id).bind(signed(id)).fetch_optional(scope.sql()).await?;
            let message = message(&row.ok_or_else(|| internal::missing_dead_letter(topic, group, id))?)?;
            if resolution == Resolution::Replay {
                store_one(database, scope.sql(), topic, Publish { message, due: None }, Some(found.id))
                    .await??;
            }
            Ok(found.topic)
        })
    });
    resolved.await.map(|topic| database.signals.wake(Some(topic)))
}

const PAGE_MAX: usize = 1024;
