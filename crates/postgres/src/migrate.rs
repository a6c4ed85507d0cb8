//! Creates the schema, and brings it up to date.

use quorate_core::Outcome;
use sqlx::{AssertSqlSafe, PgConnection, Row};

use crate::Error;
use crate::database::{Abort, Database};
use crate::exclusive::Lock;

/// Migration `n` leads from version `n - 1` to `n`.
const MIGRATIONS: [&str; 5] = [
    include_str!("../migrations/1_tables.sql"),
    include_str!("../migrations/2_publishing.sql"),
    include_str!("../migrations/3_consuming.sql"),
    include_str!("../migrations/4_events.sql"),
    include_str!("../migrations/5_deletions.sql"),
];

/// Revision `n` of the latest version. A process can use a schema with any later revision.
const REVISIONS: [&[&str]; 2] = [
    &[
        include_str!("../migrations/5.1/1_tables.sql"),
        include_str!("../migrations/5.1/2_recovery.sql"),
        include_str!("../migrations/5.1/3_publishing.sql"),
        include_str!("../migrations/5.1/4_room.sql"),
        include_str!("../migrations/5.1/5_consuming.sql"),
        include_str!("../migrations/5.1/6_events.sql"),
        include_str!("../migrations/5.1/7_cleaning.sql"),
    ],
    &[include_str!("../migrations/5.2/1_publishing.sql"), include_str!("../migrations/5.2/2_consuming.sql")],
];

/// A current schema is only read, so a role without `CREATE` can open it.
pub(crate) async fn migrate(database: &Database) -> Result<(), Error> {
    let migrated = match migrate_once(database).await {
        Err(error) if error.outcome() == Outcome::Unknown => migrate_once(database).await,
        result => result,
    };
    // Opening again is safe either way.
    migrated.map_err(Error::without_effect)
}

async fn migrate_once(database: &Database) -> Result<(), Error> {
    let migrated = database.exclusively(Lock::Messages, |scope| {
        Box::pin(async move {
            if version(database, scope.sql()).await?.is_some_and(|(_, revision)| revision >= REVISIONS.len()) {
                return Ok(());
            }
            let lock = "SELECT pg_advisory_xact_lock(hashtext('quorate migrations'), hashtext($1))";
            database.query(lock).bind(&database.config.schema).execute(scope.sql()).await?;
            let schema = &database.config.schema;
            let found = version(database, scope.sql()).await?;
            let (version, revision) = found.unwrap_or_default();
            let mut script = if found.is_none() { format!("CREATE SCHEMA \"{schema}\";") } else { String::new() };
            script += &format!("SET LOCAL search_path = \"{schema}\", pg_temp;");
            if version == 0 {
                script += "CREATE TABLE quorate_migrations (version integer PRIMARY KEY, applied_at timestamptz NOT NULL DEFAULT now());";
            }
            for (number, migration) in (1..).zip(MIGRATIONS).skip(version) {
                script += &format!("{migration}\nINSERT INTO quorate_migrations VALUES ({number});");
            }
            for (number, files) in (1..).zip(REVISIONS).skip(revision) {
                script += &format!("{}\nINSERT INTO quorate_revisions VALUES ({number});", files.concat());
            }
            sqlx::raw_sql(AssertSqlSafe(script)).execute(scope.sql()).await?;
            Ok(())
        })
    });
    migrated.await
}

/// The version and the revision. `None` without the schema, and zeros if it is empty.
async fn version(
    database: &Database,
    sql: &mut PgConnection,
) -> Result<Option<(usize, usize)>, Abort<Error>> {
    let schema = &database.config.schema;
    let unusable = |reason| Abort::Other(Error::Schema { schema: schema.clone(), reason });
    let tables = "SELECT ARRAY(SELECT relname::text FROM pg_class WHERE relnamespace = n.oid) FROM pg_namespace n WHERE nspname = $1";
    let Some(row) = database.query(tables).bind(schema).fetch_optional(&mut *sql).await? else {
        return Ok(None);
    };
    let tables: Vec<String> = row.try_get(0)?;
    if !tables.iter().any(|table| table == "quorate_migrations") {
        return tables.first().map_or(Ok(Some((0, 0))), |table| {
            Err(unusable(format!("it holds {table:?}; choose a schema of its own")))
        });
    }
    let version: i32 = database
        .query("SELECT max(version) FROM @.quorate_migrations")
        .fetch_one(&mut *sql)
        .await?
        .try_get(0)?;
    let mut revision = 0_i32;
    if tables.iter().any(|table| table == "quorate_revisions") {
        revision = database
            .query("SELECT max(revision) FROM @.quorate_revisions")
            .fetch_one(sql)
            .await?
            .try_get(0)?;
    }
    match usize::try_from(version) {
        Ok(version) if version <= MIGRATIONS.len() => Ok(Some((version, revision.try_into().unwrap_or(0)))),
        _ => Err(unusable(format!(
            "it has version {version}, but this release knows up to {}; upgrade the program",
            MIGRATIONS.len()
        ))),
    }
}
