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
    let postgres = quorate_postgres::Postgres::open_with(&pool(url)?, config).await?;
    Ok((postgres.event_store(), postgres.broker()))
}

/// Drops the schema of a temporary run. Its name ends in random digits, so nothing else uses it.
#[cfg(feature = "postgres")]
pub(crate) async fn drop_schema(url: &str, name: &str) -> Result {
    let statement = format!("DROP SCHEMA IF EXISTS \"{}\" CASCADE", name.replace('"', "\"\""));
    Ok(sqlx::raw_sql(AssertSqlSafe(statement)).execute(&pool(url)?).await.map(drop)?)
}

#[cfg(feature = "postgres")]
fn pool(url: &str) -> Result<PgPool> {
    // `Postgres::open` waits for a server that is restarting. The URL may have a password, so the error
    // leaves it out.
    Ok(PgPool::connect_lazy(url).map_err(|error| format!("`--postgres` is not a valid URL: {error}"))?)
}

#[cfg(not(feature = "postgres"))]
pub(crate) async fn open(_: &str, _: &str) -> Result<(EventStore, Arc<dyn Broker>)> {
    Err("`--postgres` needs a build with `--features postgres`".into())
}

#[cfg(not(feature = "postgres"))]
pub(crate) async fn drop_schema(_: &str, _: &str) -> Result {
    Ok(())
}
