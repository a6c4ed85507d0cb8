//! Purges and deletes topics and groups. A long backlog goes in parts, since one transaction has a time limit.

use std::sync::Arc;

use quorate_core::Outcome;
use quorate_messaging::Error;
use quorate_messaging::settings::Retention;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};

use super::backlog::select;
use super::catalog::{find_topic, insert_placeholder, lock_topic, missing_topic, require_group};
use super::{Result, Work};
use crate::database::{Database, Retry};

/// What to remove.
enum Rows {
    /// A group's deliveries, and their messages if the topic is a queue.
    Backlog,
    Deliveries,
    Messages,
}

pub(super) async fn purge(database: &Database, topic: &str, group: &str) -> Result<u64> {
    let read = |row: &PgRow| Ok(row.try_get(0)?);
    let id = select(database, (topic, group), Retry::Always, "SELECT $1", &[], read).await?.remove(0);
    remove_in_parts(database, Rows::Backlog, id, i64::MAX).await
}

/// Deletes one group, or a topic with all its groups.
pub(super) async fn delete(database: &Database, topic: &str, group: Option<&str>) -> Result<()> {
    let attempt = |if_short: bool| {
        database.transact(Retry::Politely, move |scope| {
            Box::pin(delete_or_measure(database, scope.sql(), topic, group, if_short))
        })
    };
    let (id, long) = attempt(true).await?;
    if let Some(LongBacklog { groups, last }) = long {
        let rest = async {
            for group in groups {
                remove_in_parts(database, Rows::Deliveries, group, last).await?;
            }
            if group.is_none() {
                remove_in_parts(database, Rows::Messages, id, last).await?;
            }
            attempt(false).await
        };
        rest.await.map_err(partly_done)?;
    }
    database.wake(Some(id));
    Ok(())
}

struct LongBacklog {
    groups: Vec<i32>,
    /// The topic's newest message.
    last: i64,
}

/// Returns the topic's ID. With `if_short`, it returns a backlog of more than one part instead of deleting it.
async fn delete_or_measure(
    database: &Database,
    sql: &mut PgConnection,
    topic: &str,
    group: Option<&str>,
    if_short: bool,
) -> Work<(i32, Option<LongBacklog>)> {
    let (id, storage) = find_topic(database, sql, topic).await?.ok_or_else(|| missing_topic(topic))?;
    lock_topic(database, sql, id).await?;
    if let Some(group) = group {
        require_group(database, sql, topic, group).await?;
    }
    let chosen = "(SELECT id FROM @.groups WHERE topic = $1 AND name = coalesce($2, name))";
    let measure = format!(
        "SELECT ARRAY {chosen}, (SELECT coalesce(max(seq), 0) FROM @.messages WHERE topic = $1)
         WHERE EXISTS (SELECT FROM @.deliveries WHERE group_id IN {chosen} OFFSET {PART})
           OR $2 IS NULL AND EXISTS (SELECT FROM @.messages WHERE topic = $1 OFFSET {PART})"
    );
    if if_short
        && let Some(row) = database.query(&measure).bind(id).bind(group).fetch_optional(&mut *sql).await?
    {
        return Ok((id, Some(LongBacklog { groups: row.try_get(0)?, last: row.try_get(1)? })));
    }
    for (table, column) in
        [("deliveries", "group_id"), ("dead_letters", "group_id"), ("drops", "group_id"), ("groups", "id")]
    {
        let query = database.query(&format!("DELETE FROM @.{table} WHERE {column} IN {chosen}"));
        query.bind(id).bind(group).execute(&mut *sql).await?;
    }
    if group.is_none() {
        for (table, column) in [("messages", "topic"), ("message_ids", "topic"), ("topics", "id")] {
            let query = database.query(&format!("DELETE FROM @.{table} WHERE {column} = $1"));
            query.bind(id).execute(&mut *sql).await?;
        }
        database
            .query(&format!("DROP SEQUENCE IF EXISTS @.numbers_{id}, @.credit_{id}"))
            .execute(sql)
            .await?;
    } else if storage.retention == Retention::UntilAcked {
        insert_placeholder(database, sql, id).await?;
    }
    Ok((id, None))
}

/// Removes the rows of a group or topic up to the sequence number `last`, and returns their number.
///
/// The newest go first. A removal then releases no message that waits for its key, and new messages cannot prolong the call.
async fn remove_in_parts(database: &Database, rows: Rows, id: i32, mut last: i64) -> Result<u64> {
    let (table, owner) = match rows {
        Rows::Backlog | Rows::Deliveries => ("deliveries", "group_id"),
        Rows::Messages => ("messages", "topic"),
    };
    let and_messages = match rows {
        Rows::Backlog => {
            ", messages AS (
              DELETE FROM @.messages WHERE seq = ANY (ARRAY(SELECT seq FROM removed))
                AND topic = (SELECT t.id FROM @.topics t JOIN @.groups g ON g.topic = t.id WHERE g.id = $1 AND t.is_queue))"
        }
        Rows::Deliveries | Rows::Messages => "",
    };
    let statement = &format!(
        "WITH part AS (SELECT seq FROM @.{table} WHERE {owner} = $1 AND seq <= $2 ORDER BY seq DESC LIMIT {PART}),
         removed AS (DELETE FROM @.{table} WHERE {owner} = $1 AND seq = ANY (ARRAY(SELECT seq FROM part)) RETURNING seq)
         {and_messages}
         SELECT (SELECT count(*) FROM removed), CASE count(*) WHEN {PART} THEN min(seq) - 1 END FROM part"
    );
    let mut total = 0;
    loop {
        let part = database.transact(Retry::IfNotDone, |scope| {
            Box::pin(async move {
                database.query(USE_INDEXES).execute(scope.sql()).await?;
                let row = database.query(statement).bind(id).bind(last).fetch_one(scope.sql()).await?;
                Work::<(i64, Option<i64>)>::Ok((row.try_get(0)?, row.try_get(1)?))
            })
        });
        let (count, next) = part.await.map_err(|error| if total > 0 { partly_done(error) } else { error })?;
        total += count.unsigned_abs();
        let Some(next) = next else { return Ok(total) };
        last = next;
    }
}

/// A call that has removed some rows must not report that it changed nothing.
fn partly_done(error: Error) -> Error {
    let outcome = Outcome::Unknown;
    match error {
        // Another call has finished the deletion.
        Error::NotFound { .. } => error,
        Error::DiskFull { .. } => Error::DiskFull { outcome },
        Error::Unavailable { source, .. } => Error::Unavailable { outcome, source },
        error => Error::Unavailable { outcome, source: Arc::new(error) },
    }
}

/// The rows in one transaction. The trigger's work grows with the square of those that share a key.
const PART: usize = 1_000;
/// Without current statistics, the planner would sort the whole backlog for each part.
const USE_INDEXES: &str = "SELECT set_config(name, 'off', true) FROM unnest('{enable_seqscan,enable_bitmapscan,enable_sort,jit}'::text[]) name";
