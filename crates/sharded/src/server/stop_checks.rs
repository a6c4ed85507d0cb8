//! Whether each of this node's Raft groups could do without it.
//!
//! The groups' own reservations keep two nodes from both winning. They cannot be undone, so two nodes could
//! each get some and block each other. Nodes therefore take turns, and reserve only after all groups have
//! said yes.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use quorate_driver::handle::{Handle, Replicated, UnsafeToStop};
use tokio::time::{Instant, sleep, timeout};

use super::{Server, Shared};
use crate::Shard;
use crate::protocol::Request;
use crate::types::blocking::lock;

/// A server may stop if the metadata group and each of its ranges keep a working majority. A check asks 256
/// ranges at a time, and ends at the first refusal or after ten times
/// [`call_timeout`](crate::Config::call_timeout).
///
/// A server with a reservation starts no new replica. If a peer fails during the call, some replicas can stay
/// reserved in spite of the error.
impl<S: Shard> Replicated for Server<S> {
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        let Some(shared) = self.shared.upgrade() else { return Ok(()) };
        tokio::select! {
            biased;
            _ = self.stopped() => Ok(()),
            result = shared.reserve_stop_in_time(time) => result.map_err(UnsafeToStop::new),
        }
    }
}

impl Shared {
    pub(super) async fn reserve_stop_in_time(&self, time: Duration) -> Result<(), String> {
        let limit = self.config.call_timeout.saturating_mul(10);
        let late = |_| Err(format!("the check did not finish within {limit:?}"));
        timeout(limit, self.reserve_stop(time)).await.unwrap_or_else(late)
    }

    async fn reserve_stop(&self, time: Duration) -> Result<(), String> {
        if !self.is_registered(&self.view()) {
            return Err("this node is still starting, and does not know its ranges".to_owned());
        }
        // A node that cannot stop must not take a turn from one that can.
        self.ask_groups(Duration::ZERO).await?;
        if time.is_zero() {
            return Ok(());
        }
        let _reserving = self.reserving.lock().await;
        self.wait_for_turn().await?;
        let start = Instant::now();
        self.ask_groups(Duration::ZERO).await?;
        // The first group's time runs while the others are asked.
        self.ask_groups(time.saturating_add(2 * start.elapsed())).await?;
        let mut until = lock(&self.reserved_until);
        *until = until.max(sleep(time).deadline());
        Ok(())
    }

    /// The lower ID goes first, unless the other node has already begun.
    async fn wait_for_turn(&self) -> Result<(), String> {
        let view = self.view();
        let mut rivals =
            Vec::from_iter(view.nodes.keys().copied().filter(|node| *node != self.id && view.answers(*node)));
        let ask = |node: u64| async move {
            self.peers.call(node.into(), &Request::IsReserving).await.unwrap_or(false).then_some(node)
        };
        loop {
            rivals = join_all(rivals.into_iter().map(ask)).await.into_iter().flatten().collect();
            match rivals.first() {
                None => return Ok(()),
                Some(node) if *node < self.id => return Err(format!("node {node} is about to stop")),
                Some(_) => sleep(self.config.interval / 4).await,
            }
        }
    }

    async fn ask_groups(&self, time: Duration) -> Result<(), String> {
        self.metadata
            .reserve_stop(time)
            .await
            .map_err(|why| format!("the metadata group: {}", why.reason()))?;
        let groups = || Vec::from_iter(lock(&self.replicas).iter().map(|(range, it)| (*range, it.group)));
        let ask = |(range, group)| async move {
            let Some(node) = self.replica(range, group) else { return Ok(()) };
            node.reserve_stop(time).await.map_err(|why| format!("{range}: {}", why.reason()))
        };
        let asked = groups();
        stream::iter(asked.clone()).map(ask).buffer_unordered(CHECKS_MAX).try_collect::<()>().await?;
        match groups().into_iter().find(|group| asked.binary_search(group).is_err()) {
            Some((range, _)) => Err(format!("this node has just got a replica of {range}")),
            None => Ok(()),
        }
    }
}

/// The checks in flight. They share the syncs of the peers' logs.
const CHECKS_MAX: usize = 256;
