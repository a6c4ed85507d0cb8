//! Collects the reports of all nodes that this node can find.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use futures_util::future::{join, join_all};
use quorate_core::NodeId;
use quorate_operator::protocol::{PROTOCOL, Request, decode, encode};
use quorate_operator::report::{JobReport, JobResult, LastError, MemberReport, NodeReport};
use quorate_raft::Seed;
use quorate_transport::{CallError, Message, StatusCode, Transport};
use tokio::time::{Instant, timeout};

use super::Reporter;
use super::reporter::PART_TIMEOUT;

pub(super) struct Survey {
    pub(super) cluster: String,
    /// This node.
    pub(super) viewer: u64,
    pub(super) time: SystemTime,
    /// This node's setting.
    pub(super) round_trip: Duration,
    /// It may include former members, from the list of a node that is behind.
    pub(super) peers: BTreeMap<u64, Peer>,
}

pub(super) struct Peer {
    pub(super) answer: Answer,
    /// The seed's address at which it was found, if no member list had it.
    pub(super) found_at: Option<String>,
    /// The round trip, if it is far above the setting.
    pub(super) slow_round_trip: Option<Duration>,
}

#[expect(clippy::large_enum_variant, reason = "most peers give a report")]
pub(super) enum Answer {
    Report(NodeReport),
    Silence(String),
}

impl Peer {
    pub(super) fn new(answer: Answer) -> Self {
        Self { answer, found_at: None, slow_round_trip: None }
    }

    pub(super) fn report(&self) -> Option<&NodeReport> {
        match &self.answer {
            Answer::Report(report) => Some(report),
            Answer::Silence(_) => None,
        }
    }

    pub(super) fn answers(&self) -> bool {
        !matches!(self.answer, Answer::Silence(_))
    }
}

impl Survey {
    /// Asks this node's fellow members. A second round asks the nodes that only their lists or the seed have.
    pub(super) async fn take(reporter: &Reporter, transport: &dyn Transport) -> Self {
        let config = &reporter.config;
        let viewer = transport.local().node.get();
        let asker = Asker {
            transport,
            // Raft's timeouts have room for twice the setting.
            slow: config.round_trip.max(crate::cluster::config::DEFAULT_ROUND_TRIP) * 2,
            limit: PART_TIMEOUT * 2 + config.round_trip * 4,
        };
        let mut survey = Self {
            cluster: config.name.clone(),
            viewer,
            time: config.wall_clock.now(),
            round_trip: config.round_trip,
            peers: BTreeMap::from([(viewer, Peer::new(Answer::Report(reporter.report().await)))]),
        };
        survey.peers.extend(asker.ask_all(survey.unasked_members()).await);
        let (members, strangers) =
            join(asker.ask_all(survey.unasked_members()), asker.search(&config.seed, &survey)).await;
        survey.peers.extend(members);
        for (id, peer) in strangers {
            if !survey.peers.get(&id).is_some_and(Peer::answers) {
                survey.peers.insert(id, peer);
            }
        }
        survey
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = (u64, &NodeReport)> {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.report()?)))
    }

    pub(super) fn jobs(&self) -> impl Iterator<Item = &JobReport> {
        self.reports().flat_map(|(_, report)| &report.jobs)
    }

    /// A job's result in the report of node `id`, and the node that has caused it. A failure counts until that
    /// run has succeeded, which the reporting node may not know yet.
    pub(super) fn result_of(&self, id: u64, job: &JobReport) -> (JobResult, u64) {
        let same_job = self.jobs().filter(|other| other.name == job.name);
        let succeeded = same_job.filter_map(|other| other.succeeded_run).max();
        match succeeded {
            Some(number) if job.failed_run == Some(number.saturating_add(1)) => {
                (JobResult::Failed, job.failed_on.unwrap_or(id))
            }
            _ => (job.result, id),
        }
    }

    /// The error with which a silent node has stopped, if it has told a node that answers.
    pub(super) fn last_error(&self, id: u64) -> Option<&LastError> {
        if self.peers.get(&id).is_some_and(Peer::answers) {
            return None;
        }
        self.reports().find_map(|(_, report)| report.last_errors.get(&id))
    }

    /// Each entry of each member list.
    fn listed_members(&self) -> impl Iterator<Item = &MemberReport> {
        let services = self.reports().flat_map(|(_, report)| &report.services);
        services.flat_map(|service| &service.replica).flat_map(|replica| &replica.members)
    }

    fn unasked_members(&self) -> BTreeSet<u64> {
        self.listed_members().map(|member| member.id).filter(|id| !self.peers.contains_key(id)).collect()
    }

    /// The address that a node gives, or else one that the others have for it.
    pub(super) fn address(&self, id: u64) -> Option<&String> {
        let peer = self.peers.get(&id);
        let own = peer.and_then(Peer::report).and_then(|report| report.address.as_ref());
        let listed = || self.listed_members().filter(|it| it.id == id).find_map(|it| it.address.as_ref());
        own.or_else(listed).or_else(|| peer?.found_at.as_ref())
    }
}

struct Asker<'a> {
    transport: &'a dyn Transport,
    /// A longer round trip is reported.
    slow: Duration,
    /// How long one node may take.
    limit: Duration,
}

impl Asker<'_> {
    async fn ask_all(&self, ids: BTreeSet<u64>) -> Vec<(u64, Peer)> {
        join_all(ids.into_iter().map(async |id| (id, self.ask(NodeId::new(id)).await))).await
    }

    async fn ask(&self, node: NodeId) -> Peer {
        let start = Instant::now();
        let answer = self.call(node, &Request::Report).await;
        let elapsed = start.elapsed();
        match answer.and_then(|body| decode(&body).map_err(CallError::Remote)) {
            Ok(report) => {
                let slow_round_trip = self.confirm_delay(node, elapsed).await;
                Peer { slow_round_trip, ..Peer::new(Answer::Report(report)) }
            }
            Err(CallError::Remote(status)) if status.code() == StatusCode::Unsupported => {
                Peer::new(Answer::Silence(CANNOT_REPORT.to_owned()))
            }
            Err(CallError::Remote(status)) => Peer::new(Answer::Silence(status.text().to_owned())),
            // The connection's own error says more, such as that the secrets differ.
            Err(error @ CallError::NotSent(_)) => Peer::new(Answer::Silence(
                self.transport.last_error(node).unwrap_or_else(|| error.to_string()),
            )),
            Err(error) => Peer::new(Answer::Silence(error.to_string())),
        }
    }

    /// A late report may have waited for a disk or for a new connection. So calls that wait for nothing must
    /// be slow too.
    async fn confirm_delay(&self, node: NodeId, mut shortest: Duration) -> Option<Duration> {
        for _ in 0..CONFIRMATIONS {
            if shortest <= self.slow {
                break;
            }
            let start = Instant::now();
            self.call(node, &Request::Describe).await.ok()?;
            shortest = shortest.min(start.elapsed());
        }
        (shortest > self.slow).then_some(shortest)
    }

    /// Finds the nodes that are in no member list, such as a replacement that cannot join.
    async fn search(&self, seed: &str, survey: &Survey) -> Vec<(u64, Peer)> {
        let names = Seed::new(seed, 1).addresses;
        let lookups =
            join_all(names.iter().map(|name| timeout(self.limit, self.transport.resolve_seed(name))));
        let mut addresses = BTreeSet::from_iter(lookups.await.into_iter().flatten().flatten().flatten());
        let answering =
            Vec::from_iter(survey.peers.iter().filter(|(_, peer)| peer.answers()).map(|(id, _)| *id));
        // A dial costs a handshake. A node's own name for its address can differ from the seed's, so the
        // count comes first.
        if addresses.len() <= answering.len() {
            return Vec::new();
        }
        addresses.retain(|address| answering.iter().all(|id| survey.address(*id) != Some(address)));
        let answering = &answering;
        let meet = async |address: String| {
            let node = timeout(self.limit, self.transport.dial(&address)).await.ok()?.ok()?;
            if answering.contains(&node.get()) {
                return None;
            }
            let peer = Peer { found_at: Some(address), ..self.ask(node).await };
            peer.answers().then_some((node.get(), peer))
        };
        join_all(addresses.into_iter().map(meet)).await.into_iter().flatten().collect()
    }

    async fn call(&self, node: NodeId, request: &Request) -> Result<bytes::Bytes, CallError> {
        let body = encode(request).map_err(CallError::Remote)?;
        self.transport.call(node, Message::new(PROTOCOL, body).within(self.limit)).await
    }
}

const CONFIRMATIONS: usize = 2;
const CANNOT_REPORT: &str =
    "it gives no report; if it runs a release before 0.1.5, upgrade it to 0.1.5 first";
