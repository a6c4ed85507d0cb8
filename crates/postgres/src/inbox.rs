//! Deduplication of incoming messages.

use std::time::Duration;

use quorate_cqrs::Error;
use sqlx::PgConnection;

use crate::Postgres;
use crate::database::{Retry, in_task, signed};

/// An idempotent consumer: it records a message's ID in the same transaction as the message's effect.
///
/// Use it in a `Worker`, or for messages from another broker. With a `Consumer` of this broker, [`Postgres::ack`] is simpler.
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

    /// Records the ID in your transaction, and returns whether it is new. It waits for another transaction that has claimed it.
    ///
    /// # Errors
    ///
    /// `Invalid` for an empty ID, or `Storage`.
    pub async fn claim(&self, transaction: &mut PgConnection, message_id: &str) -> Result<bool, Error> {
        if message_id.is_empty() {
            return Err(Error::Invalid { field: "message_id", reason: "it is empty".to_owned() });
        }
        let database = self.postgres.database();
        let claim = database
            .query("INSERT INTO @.inbox VALUES (@.now_us(), sha256($1), sha256($2)) ON CONFLICT DO NOTHING");
        let claim = claim.bind(self.name.as_bytes()).bind(message_id.as_bytes());
        database.in_transaction(async { Ok(claim.execute(transaction).await?.rows_affected() == 1) }).await
    }

    /// Forgets the IDs that are at least `age` old by the server's clock, and returns their number.
    ///
    /// A forgotten message is processed again if it comes back. Choose an age above the longest time that a message can spend
    /// in the broker, including its dead-letter queue.
    ///
    /// # Errors
    ///
    /// `Storage`. Repeating the call is safe.
    pub async fn prune(&self, age: Duration) -> Result<u64, Error> {
        let (database, name) = (self.postgres.database().clone(), self.name.clone());
        in_task(async move {
            let pruned = database.transact(Retry::IfNotDone, |scope| {
                let prune = database.query(
                    "DELETE FROM @.inbox WHERE name = sha256($1) AND received_at <= (SELECT @.now_us()) - $2",
                );
                let prune = prune.bind(name.as_bytes()).bind(signed(age.as_micros()));
                Box::pin(async move { Ok(prune.execute(scope.sql()).await?.rows_affected()) })
            });
            pruned.await
        })
        .await
    }
}
