//! Places orders from many clients, kills the processes in turn, and audits the result.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::select_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quorate_cqrs::sqlite::View;
use tokio::time::{sleep, timeout};

use crate::process::Process;
use crate::roles::Role;
use crate::service::{Report, Request};
use crate::storage::Storage;
use crate::views::ORDERS;
use crate::{PATIENCE, Result, audit};

pub(crate) async fn run(mut storage: Storage, orders: u32, kills: u32) -> Result {
    if kills >= orders {
        return Err(format!("`--kills {kills}` must be below `--orders {orders}`").into());
    }
    let temporary = storage.data.is_none().then(tempfile::tempdir).transpose()?;
    if let Some(directory) = &temporary {
        storage.data = Some(directory.path().to_owned());
        storage.name = format!("{}-{:016x}", storage.name, getrandom::u64()?);
    }
    if storage.directory()?.read_dir()?.next().is_some() {
        return Err(format!("`--data {}` is not empty", storage.directory()?.display()).into());
    }
    let result = tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
        result = demonstrate(&storage, orders, kills) => result,
    };
    match (&temporary, &storage.nats, &storage.postgres) {
        (Some(_), Some(urls), _) => result.and(crate::nats::delete_streams(urls, &storage.name).await),
        (Some(_), _, Some(url)) => result.and(crate::postgres::drop_schema(url, &storage.name).await),
        _ => result,
    }
}

async fn demonstrate(storage: &Storage, orders: u32, kills: u32) -> Result {
    // Only one process can open the embedded stores.
    let roles_each = if storage.server().is_some() { 1 } else { Role::ALL.len() };
    if storage.server().is_some() && storage.open().await?.0.head().await? > 0 {
        return Err(
            format!("the server already has orders under `--name {}`; choose another", storage.name).into()
        );
    }
    let processes =
        Role::ALL.chunks(roles_each).map(|roles| Process::start(storage, roles)).collect::<Result<_>>()?;
    let mut load = Load { storage, processes, unanswered: BTreeMap::new(), repeated: 0, duplicates: 0 };
    let place = storage.server().unwrap_or("embedded write-ahead logs");
    println!("Placing {orders} orders from {CLIENTS} clients, on {place}.");
    load.run(orders, kills).await?;

    for process in std::mem::take(&mut load.processes) {
        let reports = timeout(PATIENCE, process.stop()).await.map_err(|_| "a process did not stop")??;
        load.duplicates += reports.iter().filter(|report| matches!(report, Report::Duplicate { .. })).count();
    }
    println!("\nEach client saw its own order in the view, and waited for its payment.");
    println!(
        "Clients repeated {} requests. The inbox dropped {} repeated messages.\n",
        load.repeated, load.duplicates
    );
    match audit::run(storage).await? {
        stored if stored == orders as usize => Ok(()),
        stored => Err(format!("{orders} orders were placed, but {stored} are stored").into()),
    }
}

struct Load<'a> {
    storage: &'a Storage,
    /// The first one runs the order service.
    processes: Vec<Process>,
    unanswered: BTreeMap<String, Request>,
    repeated: usize,
    duplicates: usize,
}

impl Load<'_> {
    /// Each client places an order and waits until it is paid, so every process is busy when it is killed.
    async fn run(&mut self, orders: u32, kills: u32) -> Result {
        let view = (ORDERS.view)(&self.storage.database(ORDERS.name).await?);
        let (mut numbers, mut waiting) = (0..orders, FuturesUnordered::new());
        let (mut paid, mut killed) = (0, 0);
        while paid < orders {
            for request in numbers.by_ref().take(CLIENTS - self.unanswered.len() - waiting.len()).map(request)
            {
                self.processes[0].send(&request).await?;
                self.unanswered.insert(request.order.clone(), request);
            }
            let reports =
                select_all(self.processes.iter_mut().map(|process| process.receive().boxed_local()));
            tokio::select! {
                report = reports.map(|(report, ..)| report) => match report? {
                    Report::Placed { order, position } => {
                        self.unanswered.remove(&order);
                        waiting.push(until_paid(&view, order, position));
                    }
                    Report::Duplicate { .. } => self.duplicates += 1,
                    Report::Rejected { reason } => return Err(format!("an order was rejected: {reason}").into()),
                },
                Some(result) = waiting.next() => paid += result.map(|()| 1)?,
                () = sleep(PATIENCE) => return Err(format!("no progress for {PATIENCE:?}").into()),
            }
            if killed < kills && paid >= (killed + 1).saturating_mul(orders / (kills + 1)) {
                let index = killed as usize % self.processes.len();
                self.kill(index).await?;
                println!("{paid:>7} paid: killed and restarted {}", self.processes[index].name);
                killed += 1;
            }
        }
        Ok(())
    }

    async fn kill(&mut self, index: usize) -> Result {
        self.processes[index].restart(self.storage).await?;
        if index == 0 {
            // These orders may or may not be stored.
            for request in self.unanswered.values() {
                self.processes[0].send(request).await?;
            }
            self.repeated += self.unanswered.len();
        }
        Ok(())
    }
}

fn request(number: u32) -> Request {
    let (order, customer) = (format!("order-{number}"), format!("customer-{}", number % 50));
    Request { order, customer, cents: 100 + number % 97 * 103 }
}

/// The query waits for the client's own write, so it fails if the row is missing.
async fn until_paid(view: &View, order: String, position: u64) -> Result {
    loop {
        let (query, order) = ("SELECT paid FROM orders WHERE id = ?1", [order.clone()]);
        if view.query(position, PATIENCE, |sql| Ok(sql.query_row(query, order, |row| row.get(0))?)).await? {
            return Ok(());
        }
        sleep(Duration::from_millis(25)).await;
    }
}

const CLIENTS: usize = 32;
