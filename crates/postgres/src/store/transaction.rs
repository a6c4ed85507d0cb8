//! The event store as the user's open transaction sees it.

use quorate_cqrs::{Error, EventStore};
use sqlx::PgConnection;
use sqlx::postgres::PgRow;
use tokio::sync::{mpsc, oneshot};

use super::PgStore;
use crate::Postgres;
use crate::database::Query;

/// Sends statements to the call that has borrowed the connection, because a backend must own what it uses.
pub(super) struct Statements(mpsc::Sender<(Query, oneshot::Sender<Vec<PgRow>>)>);

impl Statements {
    pub(super) async fn run(&self, query: Query) -> Result<Vec<PgRow>, Error> {
        let (reply, answer) = oneshot::channel();
        self.0.send((query, reply)).await.map_err(|_| Error::Closed)?;
        answer.await.map_err(|_| Error::Closed)
    }
}

/// Runs `work` on a store whose statements run on `sql`. It ends at the first that fails, which has aborted
/// the transaction.
pub(crate) async fn in_transaction<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
    postgres: &Postgres,
    sql: &mut PgConnection,
    work: impl FnOnce(EventStore) -> F,
) -> Result<T, E> {
    let (sender, mut statements) = mpsc::channel(1);
    let work =
        work(EventStore::new(PgStore { postgres: postgres.clone(), transaction: Some(Statements(sender)) }));
    let serve = async {
        while let Some((query, reply)) = statements.recv().await {
            let rows = postgres
                .database()
                .in_transaction::<_, Error>(async { Ok(query.fetch_all(&mut *sql).await?) });
            let _ = reply.send(rows.await?);
        }
        Err::<T, Error>(Error::Closed)
    };
    tokio::select! {
        biased;
        result = work => result,
        failure = serve => Ok(failure?),
    }
}
