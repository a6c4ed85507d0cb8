//! The task that listens for notifications, cleans up and checks that the server answers.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::Outcome;
use quorate_driver::handle::Publisher;
use quorate_messaging::BoxError;
use sqlx::postgres::{PgListener, PgPoolOptions};
use sqlx::{AssertSqlSafe, Row};
use tokio::time::{Instant, sleep, timeout};

use crate::Error;
use crate::database::{Database, Options, Retry};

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
        () = database.connections.pool.close_event() => {}
        () = count_topics(&database) => {}
        () = clean(&database, &publisher) => {}
        () = listen(&database, &publisher), if database.config.notify => {}
    }
    Error::Closed
}

async fn clean(database: &Database, publisher: &Publisher<Status, Event>) {
    loop {
        let mut round =
            std::pin::pin!(has_more(database, database.options(Retry::Never), "SELECT @.clean()"));
        // The pool retries a refused connection for a long time.
        let is_silent = async {
            sleep(CHECK_TIMEOUT).await;
            while is_only_busy(database).await {
                sleep(CHECK_TIMEOUT).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = &mut round => result,
            () = is_silent => {
                report(publisher, Some(Error::timed_out(Outcome::NotDone, "waiting for the server or a pooled connection")));
                round.await
            }
        };
        report(publisher, result.clone().err());
        if !result.unwrap_or(false) {
            sleep(CLEAN_INTERVAL).await;
        }
    }
}

/// Whether the server answers, and all of the pool's connections are in use. That counts as a failure once
/// calls time out.
async fn is_only_busy(database: &Database) -> bool {
    let pool = &database.connections.pool;
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let options = Options { deadline, may_use_reserve: true, ..database.options(Retry::Never) };
    pool.num_idle() == 0
        && pool.size() >= pool.options().get_max_connections()
        && database.execute(options, "SELECT").await.is_ok()
}

/// Counts the messages from before revision 1 of the schema, which can take long. It never returns.
async fn count_topics(database: &Database) {
    loop {
        let options = Options { deadline: Instant::now() + COUNT_TIMEOUT, ..database.options(Retry::Never) };
        match has_more(database, options, "SELECT @.count_topic()").await {
            Ok(false) => std::future::pending().await,
            Ok(true) => sleep(database.config.poll_interval).await,
            Err(error) => {
                tracing::debug!(%error, "cannot count a topic's messages yet");
                sleep(CLEAN_INTERVAL).await;
            }
        }
    }
}

async fn has_more(database: &Database, options: Options, statement: &str) -> Result<bool, Error> {
    Ok(database.execute(options, statement).await?.iter().any(|row| row.try_get(0).unwrap_or(false)))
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

/// Sends and receives notifications. It has a connection of its own, so that it takes none from the user's
/// pool.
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
        let pool = options.connect_lazy_with((*database.connections.pool.connect_options()).clone());
        let listening = async {
            let connecting = async {
                let mut listener = PgListener::connect_with(&pool).await?;
                listener.eager_reconnect(false);
                listener.listen(&database.config.schema).await.map(|()| listener)
            };
            let listener = timeout(database.config.timeout, connecting).await??;
            set(true);
            // What was sent before is lost.
            database.signals.wake(None);
            exchange_notifications(database, listener).await
        };
        if let Err(error) = listening.await {
            tracing::debug!(%error, "cannot listen for notifications; polling");
        }
        set(false);
        sleep(database.config.poll_interval).await;
    }
}

/// Returns when the connection has ended, has gone silent or leads to a read-only server.
async fn exchange_notifications(database: &Database, mut listener: PgListener) -> Result<(), BoxError> {
    let mut sent = Instant::now();
    let mut pause = NOTIFY_PAUSE_MIN;
    loop {
        let unsent = async {
            tokio::time::sleep_until(sent + pause).await;
            tokio::time::timeout_at(sent + PING_INTERVAL, database.signals.take_unsent())
                .await
                .unwrap_or_default()
        };
        tokio::select! {
            biased;
            signals = unsent => {
                let schema = &database.config.schema;
                let start = Instant::now();
                let script = String::from_iter(signals.iter().map(|signal| format!("NOTIFY \"{schema}\", '{signal}';")));
                let script = AssertSqlSafe(script + "SELECT current_setting('transaction_read_only')::boolean");
                let rows = timeout(PING_INTERVAL, sqlx::raw_sql(script).fetch_all(&mut listener)).await??;
                if rows.iter().any(|row| row.try_get(0).unwrap_or(false)) {
                    return Err("the server is read-only".into());
                }
                sent = Instant::now();
                // Each notification wakes a connection of each process, so a busy server gets fewer.
                pause = (20 * (sent - start)).clamp(NOTIFY_PAUSE_MIN, NOTIFY_PAUSE_MAX);
            }
            notification = listener.try_recv() => match notification? {
                Some(notification) => database.signals.wake(notification.payload().parse().ok()),
                None => return Ok(()),
            },
        }
    }
}

const NOTIFY_PAUSE_MIN: Duration = Duration::from_millis(10);
const NOTIFY_PAUSE_MAX: Duration = Duration::from_millis(200);
const PING_INTERVAL: Duration = Duration::from_secs(10);
const COUNT_TIMEOUT: Duration = Duration::from_secs(3600);
const CLEAN_INTERVAL: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
