//! Three accounts, behind a service that retries commands.

use std::time::Duration;

use quorate_harness::raft::client::Queryable;
use quorate_harness::raft::state_machine::Typed;
use quorate_harness::raft::{ApplyContext, Node, SerdeStateMachine};
use quorate_harness::{Harness, Rng, Service, ServiceError};
use serde::{Deserialize, Serialize};

pub(crate) const SELF_TRANSFER_MINTS: u8 = 1;
pub(crate) const RETRY_WITHOUT_SESSION: u8 = 2;
pub(crate) const LOCAL_READ: u8 = 3;
pub(crate) const TIMEOUT_IS_NOT_DONE: u8 = 4;
pub(crate) const HANGS_AFTER_AN_ERROR: u8 = 5;
pub(crate) const HANDLER_PANICS: u8 = 6;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Bank<const BUG: u8> {
    balances: [u64; 3],
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Transfer {
    from: usize,
    to: usize,
    amount: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Balance(usize);

impl<const BUG: u8> SerdeStateMachine for Bank<BUG> {
    type Command = Transfer;
    type Response = bool;

    fn apply(&mut self, Transfer { from, to, amount }: Transfer, _: &ApplyContext) -> bool {
        let earlier = self.balances[to];
        let Some(rest) = self.balances[from].checked_sub(amount) else { return false };
        self.balances[from] = rest;
        self.balances[to] = amount + if BUG == SELF_TRANSFER_MINTS { earlier } else { self.balances[to] };
        true
    }
}

impl<const BUG: u8> Queryable for Bank<BUG> {
    type Query = Balance;
    type Answer = u64;

    fn query(&self, Balance(account): Balance) -> u64 {
        self.balances[account]
    }
}

struct Teller;

impl<const BUG: u8> Service<Bank<BUG>> for Teller {
    async fn command(&self, node: &Node<Bank<BUG>>, transfer: Typed<Transfer>) -> Result<bool, ServiceError> {
        if BUG == TIMEOUT_IS_NOT_DONE {
            return node.propose(transfer).await.map_err(ServiceError::not_done);
        }
        assert!(BUG != HANDLER_PANICS || transfer.0.amount < 50, "too much");
        let session = node.open_session().await.map_err(ServiceError::not_done)?;
        for _ in 0..3 {
            let attempt = match BUG {
                RETRY_WITHOUT_SESSION => node.propose(transfer.clone()).await,
                _ => node.propose_once(session, 1, transfer.clone()).await,
            };
            if let Ok(is_paid) = attempt {
                return Ok(is_paid);
            }
            if BUG == HANGS_AFTER_AN_ERROR {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err(ServiceError::unknown("three attempts failed"))
    }

    async fn query(&self, node: &Node<Bank<BUG>>, query: Balance) -> Result<u64, ServiceError> {
        let read = |bank: &Bank<BUG>| bank.query(query);
        Ok(if BUG == LOCAL_READ { node.local(read).await? } else { node.read(read).await? })
    }
}

/// Through Raft's own client.
pub(crate) fn direct<const BUG: u8>() -> Harness<Bank<BUG>> {
    let transfer =
        |rng: &mut Rng| Transfer { from: rng.index(3), to: rng.index(3), amount: rng.range(1..60) };
    Harness::new(|| Bank { balances: [100; 3] }, transfer)
        .queries(|rng| Balance(rng.index(3)))
        .invariant("money is conserved", |bank| bank.balances.iter().sum::<u64>() == 300)
}

pub(crate) fn served<const BUG: u8>() -> Harness<Bank<BUG>> {
    direct().service(|_, _| Teller)
}
