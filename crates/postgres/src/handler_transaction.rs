//! Begins the transaction of a transactional handler, with the handler's time limit on the server.

use std::time::Duration;

use sqlx::{Postgres, Transaction};
use tokio::time::sleep;

use crate::Error;
use crate::connections::{Connection, Defaults};
use crate::database::{Database, Retry};

/// A connection with an open transaction that can write.
pub(crate) struct Opened {
    connection: Connection,
    defaults: Defaults,
}

/// Waits for a connection to a server that accepts writes. The worker limits this wait, and keeps the lease
/// meanwhile.
pub(crate) async fn open(database: &Database) -> Result<Opened, Error> {
    loop {
        match database.acquire(database.options(Retry::Never)).await {
            Ok(mut connection) => {
                let defaults =
                    connection.open_transaction().await.map_err(|error| Error::of(error, false))?;
                if !defaults.is_read_only {
                    return Ok(Opened { connection, defaults });
                }
                database.connections.reconnect(connection);
            }
            Err(Error::Unavailable { .. }) => {}
            Err(error) => return Err(error),
        }
        sleep(database.config.poll_interval).await;
    }
}

impl Opened {
    /// Limits each statement, and each pause between two, to `time_left`. The limits hold even if this
    /// process vanishes.
    pub(crate) async fn begin(&mut self, time_left: Duration) -> sqlx::Result<Transaction<'_, Postgres>> {
        let statement_timeout = limit_ms(time_left, self.defaults.statement_timeout_ms);
        let idle_timeout = limit_ms(time_left, self.defaults.idle_timeout_ms);
        let limits = format!(
            "SET LOCAL statement_timeout = {statement_timeout}; SET LOCAL idle_in_transaction_session_timeout = {idle_timeout}"
        );
        self.connection.begin(limits).await
    }
}

/// The shorter of the two limits, as the server takes it: in milliseconds, with zero for none.
fn limit_ms(time_left: Duration, default_ms: i32) -> i32 {
    // Rounding up lets the worker's own timeout come first, whose reason names the setting.
    match i32::try_from(time_left.as_millis() + 1) {
        Ok(left_ms) if default_ms == 0 || left_ms < default_ms => left_ms,
        _ => default_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_the_shorter_one_and_fits_the_setting() {
        let second = Duration::from_secs(1);
        assert_eq!(limit_ms(second, 0), 1001);
        assert_eq!(limit_ms(second, 5000), 1001);
        assert_eq!(limit_ms(second, 200), 200);
        assert_eq!(limit_ms(Duration::ZERO, 0), 1);
        assert_eq!(limit_ms(Duration::MAX, 0), 0);
    }
}
