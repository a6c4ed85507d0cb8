//! The order service. It reads a request from each line of standard input, and replies on standard output.

use futures_util::{TryStreamExt, stream};
use quorate_cqrs::{CommandError, CommandOptions, Error, EventStore, Projector, Relay, Repository};
use quorate_messaging::{Message, Queue};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::order::{Order, OrderCommand, OrderEvent};
use crate::payments::Charge;
use crate::{PATIENCE, Result};

#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) order: String,
    pub(crate) customer: String,
    pub(crate) cents: u32,
}

/// A line of a process's standard output.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Report {
    /// The order is stored. A view that has reached `position` shows it.
    Placed { order: String, position: u64 },
    /// The request is invalid.
    Rejected { reason: String },
    /// The payment worker's inbox dropped a repeated message.
    Duplicate { order: String },
}

impl Report {
    pub(crate) fn print(&self) -> Result {
        use std::io::Write;
        Ok(writeln!(std::io::stdout(), "{}", serde_json::to_string(self)?)?)
    }
}

/// Serves until standard input ends.
pub(crate) async fn run(store: &EventStore, charges: &Queue<Charge>) -> Result {
    let relay = Relay::new(store, "payments", charges.topic())?.on::<Order>(|commit, event| match event {
        OrderEvent::Placed { cents, .. } => {
            Some(Message::new(Charge { order: commit.stream().id().to_owned(), cents }))
        }
        OrderEvent::Paid { .. } => None,
    });
    let relay = Projector::start(store, relay);

    let orders = &Repository::<Order>::new(store);
    let lines = stream::try_unfold(BufReader::new(tokio::io::stdin()).lines(), async |mut lines| {
        Result::Ok(lines.next_line().await?.map(|line| (line, lines)))
    });
    lines.try_for_each_concurrent(REQUESTS_MAX, async |line| place(orders, &line).await?.print()).await?;
    Ok(relay.catch_up(PATIENCE).await?)
}

async fn place(orders: &Repository<Order>, line: &str) -> Result<Report> {
    let rejected = |reason: &dyn ToString| Ok(Report::Rejected { reason: reason.to_string() });
    let Request { order, customer, cents } = match serde_json::from_str(line) {
        Ok(request) => request,
        Err(error) => return rejected(&error),
    };
    // A client that got no reply repeats its request, and must then be told that it succeeded.
    let options = CommandOptions::new().with_id(format!("place/{cents}/{customer}"));
    match orders.execute_with(&order, OrderCommand::Place { customer, cents }, options).await {
        Ok(placed) => Ok(Report::Placed { order, position: placed.position }),
        Err(error @ (CommandError::Rejected(_) | CommandError::Store(Error::Invalid { .. }))) => {
            rejected(&error)
        }
        Err(error) => Err(error.into()),
    }
}

const REQUESTS_MAX: usize = 64;
