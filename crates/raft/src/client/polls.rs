//! Fetches pages of the change feed, from a follower if the client can reach one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use quorate_core::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::ClientError;
use super::attempt::Answer;
use super::link::{Effect, Link, Route};
use super::protocol::{self, Code, Failure, POLL_WAIT, Reply, Request};
use super::servers::Servers;
use crate::node::feed::buffer::{Cursor, Page};
use crate::node::feed::key_set::KeySet;
use crate::types::read_token::ReadToken;

impl Link {
    /// Returns a page, and the token that names its log.
    pub(crate) async fn poll(
        self: &Arc<Self>,
        cursor: Cursor,
        keys: KeySet,
        waits: bool,
    ) -> Result<(Page, ReadToken), ClientError> {
        let attempts = self.attempts();
        let (permit, wait) = match self.polls.waiting.try_acquire() {
            Ok(permit) => (permit, if waits { POLL_WAIT } else { Duration::ZERO }),
            Err(_) => (attempts.acquire(&self.polls.brief).await?, Duration::ZERO),
        };
        let request = |wait| Request::Poll { cursor, keys: keys.clone(), log: ReadToken::default(), wait };
        let Answer { bytes, token, .. } = self.send_now(&request(wait), Effect::None, attempts).await?;
        let page = protocol::decode_page(bytes).map_err(|error| ClientError::Codec(error.to_string()))?;
        drop(permit);
        match (&page, &self.route) {
            (Page::Events(events), _) if events.items.is_empty() && waits && wait.is_zero() => {
                sleep(PAUSE).await
            }
            // This server may have restarted or installed a snapshot, while another still has the events.
            (Page::Gap(_), Route::Remote(servers)) => {
                if let Some(found) = self.poll_members(servers, &request(Duration::ZERO), cursor).await {
                    return Ok(found);
                }
            }
            _ => {}
        }
        Ok((page, token))
    }

    /// After any failure, the retry goes to the server of the other calls.
    pub(super) async fn poll_follower(
        self: &Arc<Self>,
        servers: &Servers,
        node: NodeId,
        request: &Request,
        limit: Duration,
    ) -> Result<Answer, Failure> {
        let reply = self.call_node(servers.transport(), node, request, limit).await;
        match &reply {
            Ok(Reply { result: Ok(_), leader: None, .. }) => {}
            Ok(Reply { result: Ok(_), leader: Some(leader), .. }) if *leader != node => {
                self.check_follower(node, *leader)
            }
            _ => drop(self.polls.follower().node.take_if(|follower| *follower == node)),
        }
        let answer = reply.and_then(|Reply { result, token, .. }| {
            Ok(Answer { bytes: result?, response: None, token, server: node })
        });
        answer.map_err(|failure| Failure { code: Code::Elsewhere, ..failure })
    }

    /// From time to time, learns the members, and leaves a follower that lags behind the leader. It runs in
    /// the background.
    fn check_follower(self: &Arc<Self>, node: NodeId, leader: NodeId) {
        let mut follower = self.polls.follower();
        if follower.checked.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return;
        }
        follower.checked = Some(Instant::now());
        let link = Arc::clone(self);
        tokio::spawn(async move {
            let Route::Remote(servers) = &link.route else { return };
            let _ = servers.reach(leader).await;
            let target = link.learn_members(servers, leader).await;
            sleep(LAG_MAX).await;
            let reached = link.learn_members(servers, node).await;
            if reached.zip(target).is_some_and(|((_, reached), (_, target))| reached < target) {
                link.polls.follower().node.take_if(|follower| *follower == node);
            }
        });
    }

    /// Tries the next follower in the background.
    pub(super) fn find_follower(self: &Arc<Self>, servers: &Servers, leader: NodeId) {
        let mut candidates = servers.members();
        candidates.retain(|node| *node != leader);
        let mut follower = self.polls.follower();
        if candidates.is_empty() || follower.searched.is_some_and(|at| at.elapsed() < SEARCH_INTERVAL) {
            return;
        }
        follower.turn = follower.turn.wrapping_add(1);
        follower.searched = Some(Instant::now());
        let link = Arc::clone(self);
        let node = candidates[(follower.turn % candidates.len() as u64) as usize];
        tokio::spawn(async move {
            let Route::Remote(servers) = &link.route else { return };
            let _ = servers.reach(node).await;
            if link.learn_members(servers, node).await.is_some() {
                link.polls.follower().node.get_or_insert(node);
            }
        });
    }

    async fn poll_members(
        &self,
        servers: &Servers,
        request: &Request,
        cursor: Cursor,
    ) -> Option<(Page, ReadToken)> {
        if let (true, Ok(choice)) = (servers.members().is_empty(), servers.current().await) {
            self.learn_members(servers, choice.node()).await;
        }
        let limit = self.config.attempt_timeout;
        let poll = |node| async move {
            let _ = timeout(limit, servers.reach(node)).await;
            let reply = self.call_node(servers.transport(), node, request, limit).await.map_err(drop)?;
            match protocol::decode_page(reply.result.map_err(drop)?) {
                Ok(Page::Events(events)) if events.next > cursor => Ok((Page::Events(events), reply.token)),
                _ => Err(()),
            }
        };
        let polls = Vec::from_iter(servers.members().into_iter().map(|node| Box::pin(poll(node))));
        if polls.is_empty() { None } else { select_ok(polls).await.ok().map(|(found, _)| found) }
    }
}

const PAUSE: Duration = Duration::from_millis(100);
const SEARCH_INTERVAL: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const LAG_MAX: Duration = Duration::from_millis(500);
