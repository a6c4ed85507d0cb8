//! The write model.

use quorate_cqrs::{Aggregate, Event};
use serde::{Deserialize, Serialize};

#[derive(Default)]
pub(crate) enum Order {
    #[default]
    New,
    Placed {
        customer: String,
        cents: u32,
    },
    Paid,
}

pub(crate) enum OrderCommand {
    Place { customer: String, cents: u32 },
    MarkPaid,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum OrderEvent {
    Placed { customer: String, cents: u32 },
    Paid { customer: String, cents: u32 },
}

impl Event for OrderEvent {}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("an order must cost at least one cent")]
    Free,
    #[error("the order exists")]
    Exists,
    #[error("the order is not awaiting payment")]
    NotAwaitingPayment,
}

impl Aggregate for Order {
    const NAME: &str = "order";
    type Command = OrderCommand;
    type Event = OrderEvent;
    type Error = Rejection;

    fn decide(&self, command: &OrderCommand) -> Result<Vec<OrderEvent>, Rejection> {
        match (command, self) {
            (OrderCommand::Place { cents: 0, .. }, _) => Err(Rejection::Free),
            (OrderCommand::Place { customer, cents }, Self::New) => {
                Ok(vec![OrderEvent::Placed { customer: customer.clone(), cents: *cents }])
            }
            (OrderCommand::Place { .. }, _) => Err(Rejection::Exists),
            (OrderCommand::MarkPaid, Self::Placed { customer, cents }) => {
                Ok(vec![OrderEvent::Paid { customer: customer.clone(), cents: *cents }])
            }
            (OrderCommand::MarkPaid, _) => Err(Rejection::NotAwaitingPayment),
        }
    }

    fn apply(&mut self, event: &OrderEvent) {
        *self = match event {
            OrderEvent::Placed { customer, cents } => {
                Self::Placed { customer: customer.clone(), cents: *cents }
            }
            OrderEvent::Paid { .. } => Self::Paid,
        };
    }
}
