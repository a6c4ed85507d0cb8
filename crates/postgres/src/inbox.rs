//! Deduplication of incoming messages.

use std::time::Duration;

use quorate_cqrs::Error;
use sqlx::{PgConnection, Row};

use crate::Postgres;
use crate::database::{Abort, Retry, in_task, signed};

/// An idempotent consumer: it records a message's ID in the same transaction as the message's effect.
///
/// Use it for messages from another broker, or that may be published twice. Otherwise
/// [`Postgres::transactional`] is simpler.
///
/// ```no_run
/// use quorate_postgres::sqlx::{self, PgPool};
/// use quorate_postgres::{Inbox, Postgres};
///
/// async fn charge(postgres: &Postgres, pool: &PgPool, message_id: &str) -> Result<(), Box<dyn std::error::Error>> {
///     let mut transaction = pool.begin().await?;
///     if Inbox::new(postgres, "payments").claim(&mut transaction, message_id).await? {
///         sqlx::query("INSERT INTO charges VALUES (499)").execute(&mut *transaction).await?;
///     }
///     Ok(postgres.commit(transaction).await?)
/// }
/// ```
#[derive(Clone, Debug)]
#[doc(alias("idempotent consumer", "exactly-once", "deduplication"))]
pub struct Inbox {
    postgres: Postgres,
    name: String,
}

impl Inbox {
    /// The inbox of one consumer. Inboxes with different names each process a message once.
    pub fn new(postgres: &Postgres, name: &str) -> Self {
        Self { postgres: postgres.clone(), name: name.to_owned() }
    }

    /// Records the ID in your transaction, and returns whether it is new. It waits for another transaction
    /// that has claimed it.
    ///
    /// # Errors
    ///
    /// `Invalid` for an empty ID, or `Storage`.
    pub async fn claim(&self, transaction: &mut PgConnection, message_id: &str) -> Result<bool, Error> {
        if message_id.is_empty() {
            return Err(Error::Invalid { field: "message_id", reason: "it is empty".to_owned() });
        }
        let database = self.postgres.database();
        let claim = database.query(
            "WITH new AS (INSERT INTO @.inbox VALUES (@.now_us(), sha256($1), sha256($2)) ON CONFLICT DO NOTHING RETURNING 1)
             SELECT @.confirm() WHERE NOT EXISTS (SELECT FROM new)",
        );
        let claim = claim.bind(self.name.as_bytes()).bind(message_id.as_bytes());
        database.in_transaction(async { Ok(claim.fetch_optional(transaction).await?.is_none()) }).await
    }

    /// Forgets the IDs that are at least `age` old by the server's clock, and returns their number.
    ///
    /// A forgotten message is processed again if it comes back. Choose an age above the longest time that a
    /// message can spend in the broker, including its dead-letter queue.
    ///
    /// # Errors
    ///
    /// `Storage`. Repeating the call is safe.
    pub async fn prune(&self, age: Duration) -> Result<u64, Error> {
        let database = self.postgres.database().clone();
        let name = self.name.clone();
        in_task(async move {
            let mut total = 0;
            let mut next = Some(Vec::new());
            while let Some(after) = &next {
                let part = database.try_transact(database.options(Retry::IfNotDone), |scope| {
                    let prune = database
                        .query(PRUNE_PART)
                        .bind(name.as_bytes())
                        .bind(signed(age.as_micros()))
                        .bind(after);
                    Box::pin(async move {
                        let row = prune.fetch_one(scope.sql()).await?;
                        Ok::<(i64, Option<Vec<u8>>), Abort<Error>>((row.try_get(0)?, row.try_get(1)?))
                    })
                });
                let count;
                (count, next) =
                    part.await.map_err(|error| if total > 0 { error.in_doubt() } else { error })??;
                total += count.unsigned_abs();
            }
            Ok(total)
        })
        .await
    }
}

/// Looks at the 10,000 IDs after `$3`. It returns how many it has deleted, and the last one unless it has
/// reached the end.
const PRUNE_PART: &str = "
    WITH part AS (SELECT ctid, id, received_at FROM @.inbox WHERE name = sha256($1) AND id > $3 ORDER BY id LIMIT 10000),
    removed AS (DELETE FROM @.inbox WHERE ctid = ANY (ARRAY(SELECT ctid FROM part WHERE received_at <= (SELECT @.now_us()) - $2)) RETURNING 1)
    SELECT (SELECT count(*) FROM removed), (SELECT id FROM part ORDER BY id OFFSET 9999)";
