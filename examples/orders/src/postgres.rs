//! The event store and the broker on PostgreSQL.

use std::sync::Arc;

use quorate_cqrs::EventStore;
use quorate_messaging::Broker;
#[cfg(feature = "postgres")]
use quorate_postgres::sqlx::{self, AssertSqlSafe, PgPool};

use crate::Result;

#[cfg(feature = "postgres")]
pub(crate) async fn open(url: &str, name: &str) -> Result<(EventStore, Arc<dyn Broker>)> {
    let mut config = quorate_postgres::Config::default();
    (config.schema, config.timeout) = (name.to_owned(), crate::PATIENCE);
    let postgres = quorate_postgres::Postgres::open_with(&connect(url).await?, config).await?;
    Ok((postgres.event_store(), postgres.broker()))
}

/// Drops the schema of a temporary run. Its name ends in random digits, so nothing else uses it.
#[cfg(feature = "postgres")]
pub(crate) async fn drop_schema(url: &str, name: &str) -> Result {
    let statement = format!("DROP SCHEMA IF EXISTS \"{}\" CASCADE", name.replace('"', "\"\""));
    Ok(sqlx::raw_sql(AssertSqlSafe(statement)).execute(&connect(url).await?).await.map(drop)?)
}

#[cfg(feature = "postgres")]
async fn connect(url: &str) -> Result<PgPool> {
    // The URL may have a password, so the error leaves it out.
    Ok(PgPool::connect(url)
        .await
        .map_err(|error| format!("cannot connect to the `--postgres` server: {error}"))?)
}

#[cfg(not(feature = "postgres"))]
pub(crate) async fn open(_: &str, _: &str) -> Result<(EventStore, Arc<dyn Broker>)> {
    Err("`--postgres` needs a build with `--features postgres`".into())
}

#[cfg(not(feature = "postgres"))]
pub(crate) async fn drop_schema(_: &str, _: &str) -> Result {
    Ok(())
}
