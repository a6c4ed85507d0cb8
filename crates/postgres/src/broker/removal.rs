//! Purges and deletes topics and groups. A long backlog goes in parts, since one transaction has a time
//! limit.
//!
//! A deletion takes effect in its first transaction, which notes in the table `deletions` whose rows are
//! left.

use quorate_messaging::Error;
use quorate_messaging::settings::Retention;
use sqlx::{PgConnection, Row};

use super::backlog::sweep;
use super::catalog::{
    self, find_topic, insert_placeholder, lock_topic, missing_group, missing_topic, require_group,
};
use super::{Result, Work, partly_done};
use crate::database::{Database, Retry};
use crate::exclusive::Lock;

/// What to remove.
#[derive(Clone, Copy)]
enum Rows<'a> {
    /// A live group's deliveries, and their messages if the topic is a queue.
    Backlog {
        topic: &'a str,
        group: &'a str,
    },
    Deliveries,
    DeadLetters,
    Messages,
}

pub(super) async fn purge(database: &Database, topic: &str, group: &str) -> Result<u64> {
    let id = catalog::group(database, topic, group).await?.id;
    database.transact(Retry::Always, |scope| Box::pin(sweep(database, scope.sql(), id))).await?;
    remove_in_parts(database, Rows::Backlog { topic, group }, id).await
}

/// Deletes one group, or a topic with all its groups.
pub(super) async fn delete(database: &Database, topic: &str, group: Option<&str>) -> Result<()> {
    let deleted = database
        .exclusively(Lock::Topic(topic), |scope| Box::pin(unlist(database, scope.sql(), topic, group)));
    match deleted.await {
        Ok(id) => {
            database.signals.wake(Some(id));
            finish_deletions(database, topic).await.map_err(partly_done)
        }
        // This call may repeat one that was interrupted.
        Err(missing @ Error::NotFound { .. }) => finish_deletions(database, topic).await.and(Err(missing)),
        Err(error) => Err(error),
    }
}

/// Takes the group or topic out of the catalog, after which no call finds its rows. Returns the topic's ID.
async fn unlist(database: &Database, sql: &mut PgConnection, topic: &str, group: Option<&str>) -> Work<i32> {
    let (id, storage) = find_topic(database, sql, topic).await?.ok_or_else(|| missing_topic(topic))?;
    lock_topic(database, sql, id).await?;
    if let Some(group) = group {
        require_group(database, sql, topic, group).await?;
    }
    let statement = "
        WITH g AS (DELETE FROM @.groups WHERE topic = $1 AND name = coalesce($2, name) RETURNING id),
        t AS (DELETE FROM @.topics WHERE id = $1 AND $2 IS NULL RETURNING id),
        u AS (DELETE FROM @.usage_totals WHERE topic IN (SELECT id FROM t)),
        d AS (DELETE FROM @.drops WHERE group_id IN (SELECT id FROM g))
        INSERT INTO @.deletions SELECT $3, false, id FROM g UNION ALL SELECT $3, true, id FROM t";
    let deleted = database.query(statement).bind(id).bind(group).bind(topic).execute(&mut *sql).await?;
    if deleted.rows_affected() == 0 {
        // Another call deleted it while this one waited for the lock.
        return Err(missing_topic(topic).into());
    }
    if group.is_none() {
        database
            .query(&format!("DROP SEQUENCE IF EXISTS @.numbers_{id}, @.credit_{id}"))
            .execute(sql)
            .await?;
    } else if storage.retention == Retention::UntilAcked {
        insert_placeholder(database, sql, id).await?;
    }
    Ok(id)
}

/// Removes the rows of the groups and topics that were deleted under this topic name. It waits for the open
/// transactions that have acknowledged one of their deliveries.
pub(super) async fn finish_deletions(database: &Database, topic: &str) -> Result<()> {
    let pending = database.transact(Retry::Always, |scope| {
        Box::pin(async move {
            let query =
                database.query("SELECT is_topic, id FROM @.deletions WHERE topic_name = $1 ORDER BY 1, 2");
            let rows = query.bind(topic).fetch_all(scope.sql()).await?;
            rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect::<Work<Vec<(bool, i32)>>>()
        })
    });
    for (is_topic, id) in pending.await? {
        if is_topic {
            remove_in_parts(database, Rows::Messages, id).await?;
            remove_message_ids(database, id).await?;
        } else {
            remove_in_parts(database, Rows::Deliveries, id).await?;
            remove_in_parts(database, Rows::DeadLetters, id).await?;
        }
        let finished = database.transact(Retry::Always, |scope| {
            Box::pin(async move {
                let query =
                    database.query("DELETE FROM @.deletions WHERE (topic_name, is_topic, id) = ($1, $2, $3)");
                Work::Ok(query.bind(topic).bind(is_topic).bind(id).execute(scope.sql()).await?)
            })
        });
        finished.await?;
    }
    Ok(())
}

/// Removes the rows of the group or topic `owner`, and returns their number.
///
/// The newest go first. A removal then releases no message that waits for its key, and new messages cannot
/// prolong the call.
async fn remove_in_parts(database: &Database, rows: Rows<'_>, owner: i32) -> Result<u64> {
    let statement = &rows.remove_part();
    let mut next = Some(i64::MAX);
    let mut total = 0;
    while let Some(last) = next {
        let part = database.transact(Retry::IfNotDone, |scope| {
            Box::pin(async move {
                database.query(USE_INDEXES).execute(scope.sql()).await?;
                let row = database.query(statement).bind(owner).bind(last).fetch_one(scope.sql()).await?;
                if let Rows::Backlog { topic, group } = rows
                    && !row.try_get::<bool, _>(2)?
                {
                    return Err(missing_group(topic, group).into());
                }
                Work::<(i64, Option<i64>)>::Ok((row.try_get(0)?, row.try_get(1)?))
            })
        });
        let count;
        (count, next) = part.await.map_err(|error| if total > 0 { partly_done(error) } else { error })?;
        total += count.unsigned_abs();
    }
    Ok(total)
}

impl Rows<'_> {
    /// A statement that removes the owner `$1`'s last rows up to the number `$2`. It returns their count, the
    /// next `$2` and, for a backlog, whether the group still exists.
    fn remove_part(self) -> String {
        let (table, owner, number) = match self {
            Self::Backlog { .. } | Self::Deliveries => ("deliveries", "group_id", "seq"),
            Self::DeadLetters => ("dead_letters", "group_id", "letter"),
            Self::Messages => ("messages", "topic", "seq"),
        };
        let (and_messages, group_exists) = match self {
            Self::Backlog { .. } => (
                ", messages AS (
                  DELETE FROM @.messages WHERE seq = ANY (ARRAY(SELECT seq FROM removed))
                    AND topic = (SELECT t.id FROM @.topics t JOIN @.groups g ON g.topic = t.id WHERE g.id = $1 AND t.is_queue))",
                ", EXISTS (SELECT FROM @.groups WHERE id = $1)",
            ),
            Self::Deliveries | Self::DeadLetters | Self::Messages => ("", ""),
        };
        format!(
            "WITH part AS (
               SELECT {number} FROM @.{table} WHERE {owner} = $1 AND {number} <= $2 ORDER BY {number} DESC LIMIT {PART}),
             removed AS (
               DELETE FROM @.{table} WHERE {owner} = $1 AND {number} = ANY (ARRAY(SELECT {number} FROM part)) RETURNING seq)
             {and_messages}
             SELECT (SELECT count(*) FROM removed), CASE count(*) WHEN {PART} THEN min({number}) - 1 END {group_exists}
             FROM part"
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

/// The rows in one transaction. The trigger's work grows with the square of those that share a key.
const PART: usize = 1_000;
/// Without current statistics, the planner would sort the whole backlog for each part.
const USE_INDEXES: &str = "SELECT set_config(name, 'off', true) FROM unnest('{enable_seqscan,enable_bitmapscan,enable_sort,jit}'::text[]) name";
