//! The file of a leaderless store that has crashed while its records were in the journal.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_clocks::source::ManualSource;
use quorate_core::Time;
use quorate_replication::quorum::{Config, Seed, Store};
use quorate_replication::storage::{Redb, RedbOptions};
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

pub(crate) async fn write(data: &Path) -> Result {
    let running = data.join("running.redb");
    let store = start(&running, true, WRITTEN).await?;
    data_types::write(&store).await?;
    store.last_writer("sessions".into())?.put_with_ttl("brief", "value", HOUR).await?;
    // Each write was synced before it returned, so the copy is what a crash would leave.
    fs::copy(&running, data.join(FILE))?;
    store.shutdown().await;
    fs::remove_file(running)?;
    assert!(journal_rows(&data.join(FILE))? >= 100, "each write has a row");
    Ok(())
}
