//! Runs some of the application's parts in this process.

use clap::ValueEnum;
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use quorate_cqrs::Projector;

use crate::storage::Storage;
use crate::views::{CUSTOMERS, ORDERS, ReadModel};
use crate::{PATIENCE, Result, payments, service};

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Role {
    /// Takes orders, and relays a charge to the queue for each.
    Service,
    /// Charges the orders in the queue.
    Payments,
    /// Keeps the status of each order.
    OrdersView,
    /// Keeps the totals of each customer.
    CustomersView,
}

impl Role {
    pub(crate) const ALL: [Self; 4] = [Self::Service, Self::Payments, Self::OrdersView, Self::CustomersView];

    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// Runs until standard input ends, then lets each role finish its work in turn.
pub(crate) async fn run(storage: &Storage, roles: &[Role]) -> Result {
    let (store, queue) = storage.open().await?;
    let mut projectors = Vec::new();
    for (role, ReadModel { name, view }) in [(Role::OrdersView, ORDERS), (Role::CustomersView, CUSTOMERS)] {
        if roles.contains(&role) {
            projectors.push(Projector::start(&store, view(&storage.database(name).await?)));
        }
    }
    let input = async {
        if roles.contains(&Role::Service) {
            return service::run(&store, &queue).await;
        }
        Ok(tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await.map(drop)?)
    };
    let input = input.map(|result| result.map_err(|error| crate::with_causes(&*error))).shared();
    let payments = async {
        if roles.contains(&Role::Payments) {
            payments::run(&store, &queue, &storage.database("payments").await?, input.clone()).await?;
        }
        Result::Ok(())
    };
    tokio::try_join!(async { Ok(input.clone().await?) }, payments)?;
    try_join_all(projectors.iter().map(|projector| projector.catch_up(PATIENCE))).await?;
    Ok(())
}
