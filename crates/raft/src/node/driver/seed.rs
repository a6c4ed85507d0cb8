//! The task of a node with a [`Seed`]. It finds the other processes and reports to the leader. On the leader,
//! it manages the members through the calls that an operator has.
//!
//! Nodes exchange an [`Introduction`] in each call. `finding` uses those to form or join a cluster, and
//! `managing` to change the members. A member is *settled* once the autopilot has given it a vote, or has
//! found that it needs none.

mod agreement;
mod autopilot;
mod failure;
mod finding;
mod introduction;
mod leader;
mod managing;
mod notice;
mod request;
mod shared;

use std::sync::{Arc, Mutex};

use futures_util::future::join;
use quorate_driver::Driver;
use quorate_driver::init::{Enrolment, Key, Service};
use quorate_transport::Transport;
use tokio::time::{Instant, sleep};

use self::introduction::Introduction;
pub(crate) use self::notice::FailureNotice;
pub(crate) use self::request::SeedRequest;
use self::shared::SeedState;
pub(crate) use self::shared::Seeding;
use super::{RaftHost, Request};
use crate::engine::status::Availability;
use crate::engine::{Overview, Status};
use crate::node::links::{Links, TransportLinks};
use crate::types::config::Config;
use crate::types::error::StartError;
use crate::types::seed::Seed;

struct Task {
    config: Config,
    seed: Seed,
    driver: Arc<Driver<RaftHost>>,
    transport: Arc<dyn Transport>,
    shared: Seeding,
    enrolment: Enrolment,
}

/// The links of a node with a seed, if they and the seed's addresses can work.
pub(crate) fn check(config: &Config, links: &dyn Links) -> Result<Option<TransportLinks>, StartError> {
    let Some(seed) = &config.seed else { return Ok(None) };
    for address in &seed.addresses {
        let unusable = |reason| StartError::UnusableSeed { address: address.clone(), reason };
        links.check_address(address).map_err(unusable)?;
    }
    let unsupported =
        || StartError::Transport("a seed needs `TransportLinks`; see `Links::transport_links`".to_owned());
    links.transport_links().map(Some).ok_or_else(unsupported)
}

fn enrolment(config: &Config, seed: &Seed, transport: &Arc<dyn Transport>) -> Enrolment {
    let service = Service {
        key: Key::Group(config.group),
        name: config.service.clone().unwrap_or_else(|| format!("group {}", config.group)),
        seed: seed.addresses.clone(),
        size: seed.size,
        may_bootstrap: seed.may_bootstrap,
        ban: config.bootstrap_ban,
    };
    Enrolment::new(transport, service)
}

/// Checks that an empty node can find its cluster. A member may still reach its peers by their IDs.
pub(crate) fn check_dial(config: &Config, links: &TransportLinks) -> Result<(), StartError> {
    let Some(seed) = &config.seed else { return Ok(()) };
    quorate_driver::seed::require_dial(&**links.transport()).map_err(|error| StartError::UnusableSeed {
        address: seed.addresses.join(","),
        reason: error.to_string(),
    })
}

impl Seeding {
    pub(crate) fn start(
        config: &Config,
        driver: Arc<Driver<RaftHost>>,
        links: &TransportLinks,
    ) -> Option<Self> {
        let seed = config.seed.clone()?;
        let transport = Arc::clone(links.transport());
        let own = Introduction {
            size: seed.size as u8,
            voters: seed.autopilot.map(|_| seed.voters() as u8),
            priority: seed.leader_priority,
            address: transport.advertised_address().unwrap_or_default(),
            zone: seed.zone.clone().unwrap_or_default(),
            ..Introduction::default()
        };
        let shared = Self {
            has_autopilot: seed.autopilot.is_some(),
            interval: seed.interval,
            state: Arc::new(Mutex::new(SeedState { own, ..SeedState::default() })),
            joiner: Arc::default(),
        };
        let notice = Box::new(FailureNotice::new(config, Arc::clone(&transport), shared.clone()));
        let task = Task {
            config: config.clone(),
            enrolment: enrolment(config, &seed, &transport),
            seed,
            driver: Arc::clone(&driver),
            transport,
            shared: shared.clone(),
        };
        // An `init` right after the start must not overlook the group.
        task.enrolment.set_starting(true);
        task.enrolment.publish();
        let links = links.clone();
        let answering = shared.clone();
        let task = tokio::spawn(async move {
            let Some(first) = task.overview().await else { return };
            // Only now, so that a node with a log never says that it is empty.
            links.answer_calls(move |from, call| {
                Ok(answering.answer(from, Introduction::decode(call)?).encode())
            });
            task.enrolment.set_starting(false);
            join(task.find_leader(&first), task.manage_members()).await;
        });
        let abort = task.abort_handle();
        if driver.send(Request::Seed(SeedRequest::Own(task, notice))).is_err() {
            abort.abort();
        }
        Some(shared)
    }
}

impl Task {
    /// Asks the engine, and updates this node's introduction. It waits while the engine is overloaded.
    async fn overview(&self) -> Option<Overview> {
        let overview = loop {
            match self.driver.call(|reply| Request::Seed(SeedRequest::Overview(reply))).await {
                Err(quorate_driver::Error::Full { .. }) => sleep(self.seed.interval).await,
                result => break result.ok()?,
            }
        };
        if overview.status.durable > 0 {
            self.enrolment.note_data(overview.members.iter().copied());
        } else if overview.has_seen_cluster {
            self.enrolment.note_cluster();
        }
        let state = &mut *self.shared.lock();
        state.own.instance = overview.instance;
        state.own.has_seen_cluster = overview.has_seen_cluster;
        state.own.wants_to_join = !state.is_leaving && !overview.status.is_caught_up();
        state.has_moved = overview.address.as_ref().is_some_and(|recorded| *recorded != state.own.address);
        state.was_voter |= state.is_settled && overview.status.voter;
        let is_ready = overview.status.is_caught_up();
        let unready = (!is_ready).then(|| state.unready_since.unwrap_or_else(Instant::now));
        state.unready_since = unready;
        state.is_settled &= match overview.status.availability {
            Availability::Ready | Availability::Disputed => true,
            Availability::NotMember => false,
            // A spare stays settled through an election.
            _ => {
                !overview.status.voter
                    && unready.is_some_and(|since| {
                        since.elapsed() < self.config.election_timeout_max.saturating_mul(5)
                    })
            }
        };
        state.own.leader = overview.status.leader.and_then(|leader| {
            let heard = state.heard.get(&leader).map(|heard| &heard.introduction.address);
            let own = (leader == self.config.node).then_some(&state.own.address);
            Some((leader, own.or(heard)?.clone()))
        });
        self.report_pending(state, &overview.status);
        Some(overview)
    }

    /// Tells the engine what the node's health check sees.
    fn report_pending(&self, state: &mut SeedState, status: &Status) {
        let is_unsettled = state.pending(status, self.shared.has_autopilot).is_some();
        if is_unsettled != state.reported_unsettled
            && self.driver.send(Request::Seed(SeedRequest::Unsettled(is_unsettled))).is_ok()
        {
            state.reported_unsettled = is_unsettled;
        }
    }

    /// An overloaded engine may refuse the request. An event is then lost, and any other request is repeated
    /// after the next search.
    fn send(&self, request: SeedRequest) {
        let _ = self.driver.send(Request::Seed(request));
    }
}

/// How many of the seed's intervals pass between two searches of a leader.
const LEADER_SEARCH: u32 = 30;
