//! The file of a leaderless store that has crashed while its records were in the journal.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_clocks::source::ManualSource;
use quorate_core::Time;
use quorate_quorum::{Config, Seed, Store};
use quorate_storage::{Redb, RedbOptions};
use redb::{Database, ReadableDatabase, ReadableTableMetadata, TableDefinition, TableError};

use crate::{CLUSTER_NAME, Result, data_types, named_network};

const FILE: &str = "crashed-journal.redb";
/// When the data was written.
const WRITTEN: Time = Time::from_millis(1_750_000_000_000);
const HOUR: Duration = Duration::from_secs(3600);

async fn start(file: &Path, has_journal: bool, wall: Time) -> Result<Store> {
    let mut config = Config::for_node(1);
    config.view.replicas = 1;
    config.keyspaces.extend(data_types::keyspaces());
    let storage = Redb::open_with(file, RedbOptions::default().journal(has_journal))?;
    let builder = Store::builder(Arc::new(named_network(CLUSTER_NAME)?.join(1.into())), storage, config);
    let store = builder.wall(ManualSource::new(wall)).seed(Seed::new("memory:1", 1)).start().await?;
    store.ready().await?;
    Ok(store)
}

/// Counts the journal's rows without the code under test. It opens a copy, because redb repairs a file after
/// a crash.
fn journal_rows(file: &Path) -> Result<u64> {
    let copy = file.with_extension("copy");
    fs::copy(file, &copy)?;
    let database = Database::open(&copy)?;
    let rows = match database.begin_read()?.open_table(TableDefinition::<u64, &[u8]>::new("journal")) {
        Err(TableError::TableDoesNotExist(_)) => 0,
        table => table?.len()?,
    };
    drop(database);
    fs::remove_file(copy)?;
    Ok(rows)
}

#[tokio::test(start_paused = true)]
async fn a_released_journal_is_replayed_after_a_crash() -> Result {
    for has_journal in [true, false] {
        crate::since("9bbc8f43", async |data| {
            let file = data.join(FILE);
            assert!(journal_rows(&file)? >= 100);
            let store = start(&file, has_journal, WRITTEN + HOUR / 2).await?;
            data_types::check(&store).await?;
            assert_eq!(store.last_writer("sessions".into())?.get("brief").await?, Some("value".into()));
            store.shutdown().await;
            assert_eq!(journal_rows(&file)?, 0);

            let store = start(&file, has_journal, WRITTEN + 2 * HOUR).await?;
            data_types::check(&store).await?;
            assert_eq!(store.last_writer("sessions".into())?.get("brief").await?, None);
            data_types::check_updates(&store).await?;
            store.shutdown().await;
            Ok(())
        })
        .await?;
    }
    Ok(())
}
