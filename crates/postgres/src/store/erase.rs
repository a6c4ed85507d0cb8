//! Erases a stream.

use quorate_cqrs::store::{Backend, Erasure};
use quorate_cqrs::{Commit, Error};
use sqlx::PgConnection;

use super::append::{Append, append_one, keyed};
use super::{PgStore, Work, commit, of_stream};
use crate::database::{Database, IDLE_TIMEOUT, Options, Query, Retry, signed};

/// Returns the position of the marker.
pub(super) async fn erase(store: PgStore, erasure: Erasure) -> Result<Option<u64>, Error> {
    // Otherwise the numbering, and so all appends, could wait for the rows that the transaction changes.
    store.number().await?;
    let database = &**store.postgres.database();
    let request = &erasure;
    // It still waits for a commit that comes in between, so a process that vanishes must not keep its locks.
    let options = Options {
        idle_timeout: database.config.timeout.min(IDLE_TIMEOUT),
        ..database.options(Retry::Always)
    };
    let erased =
        database.try_transact(options, |scope| Box::pin(replace_commits(database, scope.sql(), request)));
    let Some(marker) = erased.await?? else { return Ok(None) };
    let finish = async {
        // The marker is stored, so this only finds its position.
        let position = store.append(&marker).await?;
        // A command that had loaded the stream may have saved a snapshot meanwhile.
        store.run(move |database| delete_values(database, &erasure), |_| Ok(())).await?;
        Ok(Some(position))
    };
    finish.await.map_err(|error: Error| Error::storage(quorate_core::Outcome::Unknown, error))
}

/// Returns the marker. It goes first, so that no commit can come between the erased ones and it.
async fn replace_commits(
    database: &Database,
    sql: &mut PgConnection,
    erasure: &Erasure,
) -> Work<Option<Commit>> {
    let stream = erasure.stream();
    let page = "SELECT position, expected_version, body FROM @.commits WHERE aggregate = $1 AND id = $2";
    let marker = loop {
        let last =
            of_stream(database.query(&format!("{page} ORDER BY expected_version DESC LIMIT 1")), stream);
        let Some(last) = last.fetch_optional(&mut *sql).await?.as_ref().map(commit).transpose()? else {
            return Ok(None);
        };
        if last.is_erasure() {
            return Ok(Some(last));
        }
        let marker = erasure.marker(last.version())?;
        if append_one(database, sql, &marker).await?.is_ok() {
            break marker;
        }
    };
    let mut version = 0;
    while version < marker.expected_version() {
        let next = database.query(&format!(
            "{page} AND expected_version >= $3 AND expected_version < $4 ORDER BY expected_version LIMIT 64"
        ));
        let rows = of_stream(next, stream)
            .bind(signed(version))
            .bind(signed(marker.expected_version()))
            .fetch_all(&mut *sql)
            .await?;
        let remains = rows
            .iter()
            .map(|row| Ok(Append::of(&erasure.remains(&commit(row)?))))
            .collect::<Work<Vec<_>>>()?;
        version = remains.last().map_or(u64::MAX, |Append(last, _)| last.version());
        let replace = "
            UPDATE @.commits c SET body = k.body FROM unnest($1, $2, $3, $4) AS k (aggregate, id, expected, body)
            WHERE (c.aggregate, c.id, c.expected_version) = (k.aggregate, k.id, k.expected)";
        let bodies = Vec::from_iter(remains.iter().map(|Append(_, body)| &body[..]));
        keyed(database.query(replace), &remains).bind(bodies).execute(&mut *sql).await?;
    }
    delete_values(database, erasure).execute(sql).await?;
    Ok(Some(marker))
}

fn delete_values(database: &Database, erasure: &Erasure) -> Query {
    // No UTF-8 text has the byte 255.
    let query = database
        .query("DELETE FROM @.stored_values WHERE key = ANY ($1) OR key BETWEEN $2 AND $2 || '\\xff'::bytea");
    query
        .bind(Vec::from_iter(erasure.keys().into_iter().map(String::into_bytes)))
        .bind(erasure.key_prefix().into_bytes())
}
