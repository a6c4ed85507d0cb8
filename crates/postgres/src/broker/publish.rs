//! Stores messages, in batches or in the user's transaction.

use std::time::SystemTime;

use quorate_messaging::broker::{Due, Published};
use quorate_messaging::settings::TopicConfig;
use quorate_messaging::{Error, Message, internal};
use sqlx::{PgConnection, Row};

use super::catalog::missing_topic;
use super::{Result, Work, time};
use crate::Postgres;
use crate::batch::Batched;
use crate::database::{Abort, Database, Options, signed};
use crate::error::{is_lock_conflict, timed_out};

pub(super) struct Publish {
    pub(super) message: Message,
    pub(super) due: Option<Due>,
}

impl Batched for Publish {
    type Key = String;
    type Output = Result<Published>;

    fn bytes(&self) -> usize {
        self.message.size() as usize
    }

    async fn run(
        database: &Database,
        topic: &String,
        calls: &[Self],
        options: Options,
    ) -> std::result::Result<Vec<Self::Output>, crate::Error> {
        let stored = database.try_transact(options, |scope| {
            Box::pin(async move {
                let opened = open(database, scope.sql(), topic).await.map_err(|error| match error {
                    // All calls of the batch would wait for the topic's lock, so it is repeated whole.
                    Abort::Sql(error) if is_lock_conflict(&error) => {
                        Abort::Sql(timed_out("waiting for a change of the topic"))
                    }
                    error => error,
                })?;
                store(database, scope.sql(), opened, calls, None, database.channel_if_quiet()).await
            })
        });
        let (id, results) = stored.await?.unwrap_or_else(|error| (0, vec![Err(error); calls.len()]));
        if results.iter().any(Result::is_ok) {
            database.signals.announce(id);
        }
        Ok(results)
    }
}

pub(crate) async fn publish_in(
    postgres: &Postgres,
    sql: &mut PgConnection,
    topic: &str,
    message: Message,
    due: Option<Due>,
) -> Result<Published> {
    let database = postgres.database();
    let result =
        database.in_transaction(store_one(database, sql, topic, Publish { message, due }, None)).await?;
    postgres.broker_state().count_rejection(topic, &result);
    result
}

/// With `only_group`, the message is a replayed dead letter.
pub(super) async fn store_one(
    database: &Database,
    sql: &mut PgConnection,
    topic: &str,
    call: Publish,
    only_group: Option<i32>,
) -> Work<Result<Published>> {
    let opened = open(database, sql, topic).await?;
    Ok(store(database, sql, opened, &[call], only_group, database.channel()).await?.1.remove(0))
}

/// A topic whose lock the transaction shares.
struct Opened<'a> {
    topic: &'a str,
    id: i32,
    config: TopicConfig,
    now: SystemTime,
}

async fn open<'a>(database: &Database, sql: &mut PgConnection, topic: &'a str) -> Work<Opened<'a>> {
    let open = database.query("SELECT id, settings::text, @.now_us() FROM @.open_topic($1)").bind(topic);
    let row = open.fetch_optional(sql).await?.ok_or_else(|| missing_topic(topic))?;
    Ok(Opened {
        topic,
        id: row.try_get(0)?,
        config: internal::decode_topic(row.try_get(1)?)?,
        now: time(row.try_get(2)?),
    })
}

/// Returns the topic's ID, and a result for each message.
async fn store(
    database: &Database,
    sql: &mut PgConnection,
    Opened { topic, id, config, now }: Opened<'_>,
    calls: &[Publish],
    only_group: Option<i32>,
    channel: Option<&str>,
) -> Work<(i32, Vec<Result<Published>>)> {
    let delays = Vec::from_iter(calls.iter().map(|Publish { message, due }| {
        message.validate(&config)?;
        due.map(|due| due.delay(message, &config, now).map(|delay| signed(delay.as_nanos().div_ceil(1000))))
            .transpose()
    }));
    let valid =
        calls.iter().zip(&delays).filter_map(|(call, delay)| Some((&call.message, *delay.as_ref().ok()?)));
    let valid = Vec::from_iter(valid);
    let headers =
        |message: &Message| serde_json::to_vec(&message.headers).ok().filter(|_| !message.headers.is_empty());
    let mut numbers = Vec::<i64>::new();
    let mut resume = 0_i64;
    // One statement passes a bounded number of messages in its search for room.
    while let rest @ [_, ..] = &valid[numbers.len()..] {
        let messages = || rest.iter().map(|(message, _)| *message);
        let publish = database
            .query("SELECT seqs, resume FROM @.publish_some($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)")
            .bind(id)
            .bind(Vec::from_iter(messages().map(|message| message.size() as i32)))
            .bind(Vec::from_iter(rest.iter().map(|(_, delay)| *delay)))
            .bind(Vec::from_iter(messages().map(|message| message.subject.as_str())))
            .bind(Vec::from_iter(messages().map(|message| message.id.as_deref().map(str::as_bytes))))
            .bind(Vec::from_iter(messages().map(|message| message.key.as_deref().map(str::as_bytes))))
            .bind(Vec::from_iter(messages().map(headers)))
            .bind(Vec::from_iter(messages().map(|message| &message.body[..])))
            .bind(only_group)
            .bind(channel)
            .bind(resume);
        let row = publish.fetch_one(&mut *sql).await?;
        numbers.append(&mut row.try_get(0)?);
        resume = row.try_get(1)?;
    }
    let mut numbers = numbers.into_iter();
    let results = delays.into_iter().map(|delay| match delay.map(|_| numbers.next().unwrap_or(0))? {
        0 => Err(Error::Full { what: internal::topic_label(topic) }),
        number => {
            let mut published = Published::default();
            (published.sequence, published.duplicate) = (number.unsigned_abs(), number < 0);
            Ok(published)
        }
    });
    Ok((id, results.collect()))
}
