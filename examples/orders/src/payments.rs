//! The payment worker.

use std::time::Duration;

use quorate_cqrs::sqlite::{Database, Inbox};
use quorate_cqrs::{CommandOptions, EventStore, Repository};
use quorate_messaging::{Message, Queue};
use serde::{Deserialize, Serialize};

use crate::order::{Order, OrderCommand};
use crate::service::Report;
use crate::{PATIENCE, Result};

#[derive(Serialize, Deserialize)]
pub(crate) struct Charge {
    pub(crate) order: String,
    pub(crate) cents: u32,
}

/// Charges orders until `stop` has completed and the queue is empty.
pub(crate) async fn run(
    store: &EventStore,
    queue: &Queue<Charge>,
    ledger: &Database,
    stop: impl Future,
) -> Result {
    // The table has no unique key, so only the inbox prevents a second charge.
    let schema = "CREATE TABLE IF NOT EXISTS charges (order_id TEXT, cents INTEGER)";
    ledger.transaction(|sql| Ok(sql.execute_batch(schema)?)).await?;

    let (inbox, orders) = (Inbox::new(ledger, "payments"), Repository::new(store));
    let drained = async {
        stop.await;
        let empty = async {
            while !queue.group().stats().await.is_ok_and(|stats| stats.lag == 0) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        // The audit reports what is left.
        tokio::time::timeout(PATIENCE / 2, empty).await
    };
    let worker = queue.worker().concurrency(16).run(drained, move |message| {
        let (inbox, orders) = (inbox.clone(), orders.clone());
        async move { Ok(charge(&inbox, &orders, message).await?) }
    });
    Ok(worker.await?)
}

/// Makes two changes in two stores. Each skips a message that it has seen, so a crash between them is
/// harmless.
async fn charge(inbox: &Inbox, orders: &Repository<Order>, message: Message<Charge>) -> Result {
    let (id, Charge { order, cents }) = (message.id.ok_or("the message has no ID")?, message.body);
    let row = (order.clone(), cents);
    let charged =
        inbox.process(&id, |sql| Ok(sql.execute("INSERT INTO charges VALUES (?1, ?2)", row)?)).await?;
    orders.execute_with(&order, OrderCommand::MarkPaid, CommandOptions::new().with_id(id)).await?;
    if charged.is_none() { Report::Duplicate { order }.print() } else { Ok(()) }
}
