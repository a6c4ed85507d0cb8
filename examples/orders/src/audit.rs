//! Compares the charges and the views with the event store.

use std::time::Duration;

use quorate_cqrs::sqlite::Database;
use quorate_cqrs::sqlite::rusqlite::{Connection, types::Value};
use quorate_cqrs::{EventStore, MemoryView, Projector};

use crate::order::{Order, OrderEvent};
use crate::storage::Storage;
use crate::views::{CUSTOMERS, ORDERS, ReadModel};
use crate::{PATIENCE, Result};

type Rows = Vec<Vec<Value>>;

/// Returns the number of orders, or an error if a check fails.
pub(crate) async fn run(storage: &Storage) -> Result<usize> {
    if !storage.directory()?.join("payments.db").exists() {
        return Err(format!("`--data {}` has no payments to audit", storage.directory()?.display()).into());
    }
    let (store, queue) = storage.open().await?;
    let stats = queue.group().stats().await?;
    if stats.lag + stats.dead_letters > 0 {
        return Err(format!(
            "the queue still has {} charges and {} dead letters",
            stats.lag, stats.dead_letters
        )
        .into());
    }

    let placed = placed(&store).await?;
    let charges = storage.database("payments").await?.transaction(|sql| rows(sql, "charges")).await?;
    compare("the charges differ from the orders", &charges, &placed)?;
    println!("{} orders, {} charges: each order was charged once.", placed.len(), charges.len());

    let head = store.head().await?;
    for ReadModel { name, view } in [ORDERS, CUSTOMERS] {
        let live =
            view(&storage.database(name).await?).query(head, Duration::ZERO, |sql| rows(sql, name)).await?;
        let fresh = view(&Database::new(Connection::open_in_memory()?)?);
        catch_up(Projector::start(&store, fresh.clone())).await?;
        let rebuilt = fresh.query(head, Duration::ZERO, |sql| rows(sql, name)).await?;
        compare(&format!("the {name} view differs from a rebuild"), &live, &rebuilt)?;
        println!("The {name} view equals a rebuild: {} rows from {head} commits.", live.len());
    }
    Ok(placed.len())
}

/// The ID and the price of each order, sorted by ID.
async fn placed(store: &EventStore) -> Result<Rows> {
    let view = MemoryView::<Vec<(String, u32)>>::new().on::<Order>(|orders, commit, event| {
        if let OrderEvent::Placed { cents, .. } = event {
            orders.push((commit.stream().id().to_owned(), cents));
        }
    });
    catch_up(Projector::start(store, view.clone())).await?;
    let mut orders = view.read(Clone::clone);
    orders.sort();
    Ok(orders.into_iter().map(|(id, cents)| vec![id.into(), cents.into()]).collect())
}

/// Waits for as long as the projector makes progress.
async fn catch_up(projector: Projector) -> Result {
    loop {
        let before = projector.position();
        match projector.catch_up(PATIENCE).await {
            Err(_) if projector.position() > before => {}
            result => return Ok(result?),
        }
    }
}

/// A table's rows, sorted by the first column.
fn rows(sql: &Connection, table: &str) -> Result<Rows> {
    let mut statement = sql.prepare(&format!("SELECT * FROM {table} ORDER BY 1"))?;
    let columns = statement.column_count();
    let rows = statement.query_map((), |row| (0..columns).map(|column| row.get(column)).collect())?;
    Ok(rows.collect::<std::result::Result<_, _>>()?)
}

fn compare(complaint: &str, found: &Rows, expected: &Rows) -> Result {
    let mut pairs = (0..found.len().max(expected.len())).map(|row| (found.get(row), expected.get(row)));
    match pairs.find(|(found, expected)| found != expected) {
        Some((found, expected)) => Err(format!("{complaint}: found {found:?}, expected {expected:?}").into()),
        None => Ok(()),
    }
}
