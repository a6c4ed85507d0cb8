//! Stores messages, in batches or in the user's transaction.

use quorate_messaging::broker::{Due, Published};
use quorate_messaging::{Error, Message, internal};
use sqlx::{PgConnection, Row};
use tokio::time::{Instant, sleep};

use super::catalog::missing_topic;
use super::{Result, Work, time};
use crate::Postgres;
use crate::batch::Batched;
use crate::database::{Database, Retry, signed};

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
        retry: Retry,
    ) -> std::result::Result<Vec<Self::Output>, crate::Error> {
        let start = Instant::now();
        let stored = database
            .try_transact(retry, |scope| Box::pin(store(database, scope.sql(), topic, calls, None)))
            .await?;
        let (id, results) = stored.unwrap_or_else(|error| (0, vec![Err(error); calls.len()]));
        if results.iter().any(Result::is_ok) {
            database.wake(Some(id));
        } else if results.iter().any(|result| matches!(result, Err(Error::Full { .. }))) {
            // Each rejection counts the topic's messages. Producers that retry at once must not keep the server at that.
            sleep(start.elapsed().min(database.config.poll_interval)).await;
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
    let (database, calls) = (postgres.database(), [Publish { message, due }]);
    let result = database.in_transaction(store(database, sql, topic, &calls, None)).await?.1.remove(0);
    postgres.broker_state().count_rejection(topic, &result);
    result
}

/// Returns the topic's ID, and a result for each message. With `only_group`, they are replayed dead letters.
pub(super) async fn store(
    database: &Database,
    sql: &mut PgConnection,
    topic: &str,
    calls: &[Publish],
    only_group: Option<i32>,
) -> Work<(i32, Vec<Result<Published>>)> {
    let open = database.query("SELECT id, settings::text, @.now_us() FROM @.open_topic($1)").bind(topic);
    let row = open.fetch_optional(&mut *sql).await?.ok_or_else(|| missing_topic(topic))?;
    let (id, config, now): (i32, _, _) =
        (row.try_get(0)?, internal::decode_topic(row.try_get(1)?)?, time(row.try_get(2)?));
    let delays = Vec::from_iter(calls.iter().map(|Publish { message, due }| {
        message.validate(&config)?;
        due.map(|due| due.delay(message, &config, now).map(|delay| signed(delay.as_nanos().div_ceil(1000))))
            .transpose()
    }));
    let valid =
        || calls.iter().zip(&delays).filter(|(_, delay)| delay.is_ok()).map(|(call, _)| &call.message);
    let headers =
        |message: &Message| serde_json::to_vec(&message.headers).ok().filter(|_| !message.headers.is_empty());
    let mut numbers = Vec::<i64>::new();
    if valid().next().is_some() {
        let publish = database
            .query("SELECT @.publish($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)")
            .bind(id)
            .bind(Vec::from_iter(valid().map(|message| message.size() as i32)))
            .bind(Vec::from_iter(delays.iter().flatten().copied()))
            .bind(Vec::from_iter(valid().map(|message| message.subject.as_str())))
            .bind(Vec::from_iter(valid().map(|message| message.id.as_deref().map(str::as_bytes))))
            .bind(Vec::from_iter(valid().map(|message| message.key.as_deref().map(str::as_bytes))))
            .bind(Vec::from_iter(valid().map(headers)))
            .bind(Vec::from_iter(valid().map(|message| &message.body[..])))
            .bind(only_group)
            .bind(database.channel());
        numbers = publish.fetch_one(sql).await?.try_get(0)?;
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
