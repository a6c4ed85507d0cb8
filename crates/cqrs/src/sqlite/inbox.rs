//! Deduplication of incoming messages.

use std::time::Duration;

use rusqlite::Transaction;

use super::{Database, handler_failed, not_done};
use crate::{BoxError, Error};

/// An idempotent consumer: it records a message's ID in the same transaction as the message's effect.
///
/// A broker delivers at least once. If the consumer acknowledges a message after [`process`](Self::process)
/// has returned `Ok`, the effect happens exactly once. This covers changes to the database only: pass the
/// message's ID to any other system as its idempotency key.
///
/// ```
/// use quorate_cqrs::sqlite::{Database, Inbox, rusqlite::Connection};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let database = Database::new(Connection::open_in_memory()?)?;
/// database.transaction(|sql| Ok(sql.execute_batch("CREATE TABLE charges (cents INTEGER)")?)).await?;
///
/// let inbox = Inbox::new(&database, "payments");
/// let charge = || inbox.process("message-7", |sql| Ok(sql.execute("INSERT INTO charges VALUES (499)", ())?));
/// assert_eq!(charge().await?, Some(1));
/// assert_eq!(charge().await?, None);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[doc(alias("idempotent consumer", "exactly-once", "deduplication"))]
pub struct Inbox {
    database: Database,
    name: String,
}

impl Inbox {
    /// The inbox of one consumer. Inboxes with different names each process a message once.
    pub fn new(database: &Database, name: &str) -> Self {
        Self { database: database.clone(), name: name.to_owned() }
    }

    /// Runs `effect` and returns its result, or returns `None` if a message with this ID has been processed.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty ID, or as [`Database::transaction`]. The call is safe to repeat after
    /// any error or cancellation.
    pub async fn process<T: Send + 'static>(
        &self,
        message_id: &str,
        effect: impl FnOnce(&Transaction<'_>) -> Result<T, BoxError> + Send + 'static,
    ) -> Result<Option<T>, Error> {
        if message_id.is_empty() {
            return Err(Error::Invalid { field: "message_id", reason: "it is empty".to_owned() });
        }
        let row = (self.name.clone(), message_id.to_owned());
        let process = move |transaction: &Transaction<'_>| {
            let sql = "INSERT INTO quorate_inbox_v1 VALUES (?1, ?2, unixepoch()) ON CONFLICT DO NOTHING";
            let is_new = transaction.execute(sql, row).map_err(not_done)? == 1;
            is_new.then(|| effect(transaction)).transpose().map_err(handler_failed)
        };
        self.database.write(process).await
    }

    /// Forgets the IDs that are at least `age` old by the wall clock, and returns their number.
    ///
    /// A forgotten message is processed again if it comes back. Choose an age above the longest time that a
    /// message can spend in the broker, including its dead-letter queue.
    pub async fn prune(&self, age: Duration) -> Result<usize, Error> {
        let row = (self.name.clone(), age.as_secs_f64());
        let sql = "DELETE FROM quorate_inbox_v1 WHERE name = ?1 AND received_at <= unixepoch() - ?2";
        self.database.write(move |transaction| transaction.execute(sql, row).map_err(not_done)).await
    }
}
