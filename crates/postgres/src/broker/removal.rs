//! Purges and deletes topics and groups. A long backlog goes in parts, since one transaction has a time limit.

use std::sync::Arc;

use quorate_core::Outcome;
use quorate_messaging::Error;
use quorate_messaging::settings::Retention;
use sqlx::{PgConnection, Row};

use super::backlog::sweep;
use super::catalog::{self, find_topic, insert_placeholder, lock_topic, missing_topic, require_group};
use super::{Result, Work};
use crate::database::{Database, Retry};

/// What to remove.
#[derive(Clone, Copy)]
enum Rows {
    /// A group's deliveries, and their messages if the topic is a queue.
    Backlog,
    Deliveries,
    DeadLetters,
    Messages,
}

/// The rows of a group or topic, up to the number `last`.
struct Range {
    rows: Rows,
    owner: i32,
    last: i64,
}

pub(super) async fn purge(database: &Database, topic: &str, group: &str) -> Result<u64> {
    let owner = catalog::group(database, topic, group).await?.id;
    database.transact(Retry::Always, |scope| Box::pin(sweep(database, scope.sql(), owner))).await?;
    remove_in_parts(database, &[Range { rows: Rows::Backlog, owner, last: i64::MAX }]).await
}

/// Deletes one group, or a topic with all its groups.
pub(super) async fn delete(database: &Database, topic: &str, group: Option<&str>) -> Result<()> {
    let long =
        database.transact(Retry::Always, |scope| Box::pin(long_ranges(database, scope.sql(), topic, group)));
    let removed = remove_in_parts(database, &long.await?).await?;
    let rest = database
        .transact(Retry::Politely, |scope| Box::pin(delete_rest(database, scope.sql(), topic, group)));
    let id = rest.await.map_err(|error| if removed > 0 { partly_done(error) } else { error })?;
    database.wake(Some(id));
    if group.is_none() {
        // Last, so that the topic detects duplicates while it exists. IDs that a failure leaves here still expire.
        remove_message_ids(database, id).await.map_err(partly_done)?;
    }
    Ok(())
}

/// What to remove before the last transaction of a deletion. Nothing, unless a table has more than one part to remove.
async fn long_ranges(
    database: &Database,
    sql: &mut PgConnection,
    topic: &str,
    group: Option<&str>,
) -> Work<Vec<Range>> {
    let (id, _) = find_topic(database, sql, topic).await?.ok_or_else(|| missing_topic(topic))?;
    let statement = format!(
        "SELECT ARRAY {CHOSEN_GROUPS}, (SELECT coalesce(max(seq), 0) FROM @.messages WHERE topic = $1)
         WHERE EXISTS (SELECT FROM @.deliveries WHERE group_id IN {CHOSEN_GROUPS} OFFSET {PART})
           OR EXISTS (SELECT FROM @.dead_letters WHERE group_id IN {CHOSEN_GROUPS} OFFSET {PART})
           OR $2 IS NULL AND EXISTS (SELECT FROM @.messages WHERE topic = $1 OFFSET {PART})"
    );
    let Some(row) = database.query(&statement).bind(id).bind(group).fetch_optional(sql).await? else {
        return Ok(Vec::new());
    };
    let (groups, last): (Vec<i32>, i64) = (row.try_get(0)?, row.try_get(1)?);
    let of_group = |owner: i32| {
        [
            Range { rows: Rows::Deliveries, owner, last },
            Range { rows: Rows::DeadLetters, owner, last: i64::MAX },
        ]
    };
    let of_topic = group.is_none().then_some(Range { rows: Rows::Messages, owner: id, last });
    Ok(groups.into_iter().flat_map(of_group).chain(of_topic).collect())
}

/// Deletes the group or topic with its remaining rows, other than message IDs. Returns the topic's ID.
async fn delete_rest(
    database: &Database,
    sql: &mut PgConnection,
    topic: &str,
    group: Option<&str>,
) -> Work<i32> {
    let (id, storage) = find_topic(database, sql, topic).await?.ok_or_else(|| missing_topic(topic))?;
    lock_topic(database, sql, id).await?;
    if let Some(group) = group {
        require_group(database, sql, topic, group).await?;
    }
    for (table, column) in
        [("deliveries", "group_id"), ("dead_letters", "group_id"), ("drops", "group_id"), ("groups", "id")]
    {
        let query = database.query(&format!("DELETE FROM @.{table} WHERE {column} IN {CHOSEN_GROUPS}"));
        query.bind(id).bind(group).execute(&mut *sql).await?;
    }
    if group.is_none() {
        for (table, column) in [("messages", "topic"), ("topics", "id")] {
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
    Ok(id)
}

/// Removes the rows in the ranges, and returns their number.
///
/// The newest go first. A removal then releases no message that waits for its key, and new messages cannot prolong the call.
async fn remove_in_parts(database: &Database, ranges: &[Range]) -> Result<u64> {
    let mut total = 0;
    for range in ranges {
        let (statement, mut next) = (&range.rows.remove_part(), Some(range.last));
        while let Some(last) = next {
            let part = database.transact(Retry::IfNotDone, |scope| {
                Box::pin(async move {
                    database.query(USE_INDEXES).execute(scope.sql()).await?;
                    let row =
                        database.query(statement).bind(range.owner).bind(last).fetch_one(scope.sql()).await?;
                    Work::<(i64, Option<i64>)>::Ok((row.try_get(0)?, row.try_get(1)?))
                })
            });
            let count;
            (count, next) = part.await.map_err(|error| if total > 0 { partly_done(error) } else { error })?;
            total += count.unsigned_abs();
        }
    }
    Ok(total)
}

impl Rows {
    /// A statement that takes a range's `owner` and `last`. It returns the count of removed rows and the next `last`.
    fn remove_part(self) -> String {
        let (table, owner, number) = match self {
            Self::Backlog | Self::Deliveries => ("deliveries", "group_id", "seq"),
            Self::DeadLetters => ("dead_letters", "group_id", "letter"),
            Self::Messages => ("messages", "topic", "seq"),
        };
        let and_messages = match self {
            Self::Backlog => {
                ", messages AS (
                  DELETE FROM @.messages WHERE seq = ANY (ARRAY(SELECT seq FROM removed))
                    AND topic = (SELECT t.id FROM @.topics t JOIN @.groups g ON g.topic = t.id WHERE g.id = $1 AND t.is_queue))"
            }
            Self::Deliveries | Self::DeadLetters | Self::Messages => "",
        };
        format!(
            "WITH part AS (
               SELECT {number} FROM @.{table} WHERE {owner} = $1 AND {number} <= $2 ORDER BY {number} DESC LIMIT {PART}),
             removed AS (
               DELETE FROM @.{table} WHERE {owner} = $1 AND {number} = ANY (ARRAY(SELECT {number} FROM part)) RETURNING seq)
             {and_messages}
             SELECT (SELECT count(*) FROM removed), CASE count(*) WHEN {PART} THEN min({number}) - 1 END FROM part"
        )
    }
}

async fn remove_message_ids(database: &Database, topic: i32) -> Result<()> {
    let statement = &format!(
        "WITH part AS (SELECT id FROM @.message_ids WHERE topic = $1 AND id >= $2 ORDER BY id LIMIT {PART}),
         removed AS (DELETE FROM @.message_ids WHERE topic = $1 AND id = ANY (ARRAY(SELECT id FROM part)))
         SELECT (SELECT id FROM part ORDER BY id OFFSET {PART} - 1)"
    );
    let mut next = Some(Vec::new());
    while let Some(first) = &next {
        let part = database.transact(Retry::Always, |scope| {
            Box::pin(async move {
                database.query(USE_INDEXES).execute(scope.sql()).await?;
                let row = database.query(statement).bind(topic).bind(first).fetch_one(scope.sql()).await?;
                Work::<Option<Vec<u8>>>::Ok(row.try_get(0)?)
            })
        });
        next = part.await?;
    }
    Ok(())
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
/// The group named `$2` of the topic `$1`, or all its groups.
const CHOSEN_GROUPS: &str = "(SELECT id FROM @.groups WHERE topic = $1 AND name = coalesce($2, name))";
