//! The task that listens for notifications, cleans up and checks that the server answers.

use std::sync::Arc;
use std::time::Duration;

use quorate_driver::handle::Publisher;
use sqlx::Row;
use sqlx::postgres::{PgListener, PgPoolOptions};
use tokio::time::{sleep, timeout};

use crate::Error;
use crate::database::{Abort, Database, Retry};

/// The state of a [`Postgres`](crate::Postgres).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Status {
    /// Why the latest check of the server failed, if it did.
    pub error: Option<Error>,
    /// Whether it has a connection for notifications. Without one, consumers and projectors poll.
    pub is_listening: bool,
}

/// What happened to a [`Postgres`](crate::Postgres).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The server cannot be used.
    Unavailable(Error),
    /// It can be used again.
    Recovered,
}

/// Returns when the pool is closed.
pub(crate) async fn run(database: Arc<Database>, publisher: Publisher<Status, Event>) -> Error {
    tokio::select! {
        () = database.pool.close_event() => {}
        () = clean(&database, &publisher) => {}
        () = listen(&database, &publisher), if database.config.notify => {}
    }
    Error::Closed
}

async fn clean(database: &Database, publisher: &Publisher<Status, Event>) {
    loop {
        let round = database.transact(Retry::Never, |scope| {
            Box::pin(async move {
                Ok::<bool, Abort<Error>>(
                    database.query("SELECT @.clean()").fetch_one(scope.sql()).await?.try_get(0)?,
                )
            })
        });
        let mut round = std::pin::pin!(round);
        // The pool retries a refused connection for a long time.
        let result = match timeout(CHECK_TIMEOUT, &mut round).await {
            Ok(result) => result,
            Err(_) => {
                report(
                    publisher,
                    Some(Error::timed_out(
                        quorate_core::Outcome::NotDone,
                        "waiting for the server or a pooled connection",
                    )),
                );
                round.await
            }
        };
        report(publisher, result.clone().err());
        if !result.unwrap_or(false) {
            sleep(CLEAN_INTERVAL).await;
        }
    }
}

fn report(publisher: &Publisher<Status, Event>, error: Option<Error>) {
    let mut has_changed = false;
    publisher.update_status(|status| {
        has_changed = std::mem::replace(&mut status.error, error.clone()).is_some() != error.is_some();
        has_changed
    });
    if has_changed {
        publisher.emit(error.map_or(Event::Recovered, Event::Unavailable));
    }
}

/// It has a connection of its own, so that it takes none from the user's pool.
async fn listen(database: &Database, publisher: &Publisher<Status, Event>) {
    let set = |is_listening| {
        publisher
            .update_status(|status| std::mem::replace(&mut status.is_listening, is_listening) != is_listening)
    };
    loop {
        let options = PgPoolOptions::new()
            .max_connections(1)
            .acquire_timeout(CHECK_TIMEOUT)
            .max_lifetime(None)
            .idle_timeout(None);
        let pool = options.connect_lazy_with((*database.pool.connect_options()).clone());
        let listening = async {
            let mut listener = PgListener::connect_with(&pool).await?;
            listener.eager_reconnect(false);
            listener.listen(&database.config.schema).await?;
            set(true);
            // What was sent before is lost.
            database.wake(None);
            while let Some(notification) = listener.try_recv().await? {
                database.wake(notification.payload().parse().ok());
            }
            Ok::<_, sqlx::Error>(())
        };
        if let Err(error) = listening.await {
            tracing::debug!(%error, "cannot listen for notifications; polling");
        }
        set(false);
        sleep(database.config.poll_interval).await;
    }
}

const CLEAN_INTERVAL: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
