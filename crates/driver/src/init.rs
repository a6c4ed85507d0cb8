//! The one act that creates the services of processes with a seed. Raft, the leaderless store and
//! `quorate::Cluster` share it, and re-export its public part.
//!
//! An empty process cannot tell a first start from a missing volume, so its search only joins. Each service
//! [enrols](Enrolment) on its transport. [`init`] has one process ask all others, and permit the services
//! that none of them knows. The searches then form those services by their usual rules. A permit ends with
//! its process.

mod coordinator;
mod services;
mod wire;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::Outcome;
use quorate_core::internal::seed::split_addresses;
use quorate_transport::error::{AddressError, Refusal};
use quorate_transport::{CallError, Message, ProtocolId, StatusCode, Transport};
use tokio::time::{Instant, sleep, timeout};

use self::coordinator::STEP_TIMEOUT;
pub use self::services::{Enrolment, Service, Services};
use self::wire::{Attempt, Request, Verdict};
pub use self::wire::{Key, Stage};

/// What [`init`] has found. Each name is that of a `Cluster`'s service, or a description such as `group 0`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Initialized {
    /// The services that were created during the call.
    pub created: Vec<String>,
    /// The services that already existed, and were not changed.
    pub existing: Vec<String>,
}

/// Why [`init`] has not created all services. The call can be repeated.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InitError {
    /// A node has refused, as for a client's credential or for a service whose data it has lost.
    #[error("nothing was created: {0}")]
    Refused(String),
    /// A condition was not met within the time limit, such as an answer from each node.
    #[error("nothing was created: {0}")]
    NotReady(String),
    /// Some services were created, or may still be.
    #[error("`init` has not finished, and can be repeated: {0}")]
    Unfinished(String),
}

impl InitError {
    /// [`Outcome::Unknown`] for [`Unfinished`](Self::Unfinished), and otherwise [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Unfinished(_) => Outcome::Unknown,
            Self::Refused(_) | Self::NotReady(_) => Outcome::NotDone,
        }
    }
}

quorate_core::impl_has_outcome!(InitError);

/// Creates the services of the processes behind `seed`, as `quorate-admin init` does. Call it once for a new
/// cluster, and once for each service that you add.
///
/// **Do not call it at each start.** After a start without the volumes, it would create empty services in
/// place of the missing data.
///
/// `transport` is that of one of the processes, or of a client that may administer. The call needs an answer
/// from each address of the processes' seed and from each member of their services, and from at least `size`
/// processes. It creates only the services that all of them run, and that none of them has data of or
/// remembers. So a second call changes nothing.
///
/// It repeats its attempt until each service exists, and begins no attempt after `limit`.
///
/// # Cancel safety
///
/// Some services may still be created. The call can be repeated.
///
/// # Errors
///
/// [`InitError`] names the process or the service that is in the way.
#[doc(alias("bootstrap", "create"))]
pub async fn init(
    transport: Arc<dyn Transport>,
    seed: &str,
    limit: Duration,
) -> Result<Initialized, InitError> {
    init_with_progress(transport, seed, limit, &|_| {}).await
}

/// Like [`init`], and tells `progress` what each attempt waits for.
///
/// # Errors
///
/// As for [`init`].
pub async fn init_with_progress(
    transport: Arc<dyn Transport>,
    seed: &str,
    limit: Duration,
    progress: &(dyn Fn(&str) + Sync),
) -> Result<Initialized, InitError> {
    let start = Instant::now();
    let mut run = Run::default();
    loop {
        let attempt = match Services::find(&transport).filter(Services::has_any) {
            Some(own) => Ok(coordinator::attempt(&own).await),
            None => run.ask_any(&*transport, seed).await,
        };
        let obstacle = match attempt.and_then(|attempt| run.conclude(attempt)) {
            Ok(initialized) => return Ok(initialized),
            Err(obstacle) => obstacle,
        };
        if obstacle.is_final || start.elapsed() >= limit {
            return Err(run.error(obstacle));
        }
        progress(&obstacle.reason);
        sleep(RETRY_PAUSE).await;
    }
}

/// What the attempts of one call have done.
#[derive(Default)]
struct Run {
    permitted: BTreeSet<String>,
    /// Whether a request was sent, and got no answer.
    has_lost_answer: bool,
}

struct Obstacle {
    reason: String,
    is_final: bool,
}

impl From<AddressError> for Obstacle {
    /// No retry changes a wrong address, credential or cluster name.
    fn from(error: AddressError) -> Self {
        use Refusal::{NotQuorate, Untrusted, WrongCluster};
        let is_final = matches!(
            error,
            AddressError::Refused { refusal: NotQuorate | Untrusted(_) | WrongCluster { .. }, .. }
                | AddressError::Invalid { .. }
        );
        Self { reason: error.to_string(), is_final }
    }
}

impl Run {
    /// Has the first process that answers make an attempt. It knows the seed and the members that count.
    async fn ask_any(&mut self, transport: &dyn Transport, seed: &str) -> Result<Attempt, Obstacle> {
        let mut obstacles = Vec::new();
        for name in split_addresses(seed) {
            let addresses = transport.resolve_seed(name).await.unwrap_or_else(|error| {
                obstacles.push(Obstacle { reason: error.to_string(), is_final: false });
                Vec::new()
            });
            for address in addresses {
                match self.ask(transport, &address).await {
                    Ok(attempt) => return Ok(attempt),
                    Err(it) => obstacles.push(Obstacle { reason: format!("{address}: {}", it.reason), ..it }),
                }
            }
        }
        if obstacles.is_empty() {
            let is_final = split_addresses(seed).next().is_none();
            return Err(Obstacle { reason: format!("the seed {seed:?} has no address"), is_final });
        }
        let is_final = obstacles.iter().all(|obstacle| obstacle.is_final);
        Err(Obstacle {
            reason: Vec::from_iter(obstacles.into_iter().map(|it| it.reason)).join("; "),
            is_final,
        })
    }

    async fn ask(&mut self, transport: &dyn Transport, address: &str) -> Result<Attempt, Obstacle> {
        let passing = |reason: String| Obstacle { reason, is_final: false };
        let dialled = timeout(STEP_TIMEOUT, transport.dial(address)).await;
        let node = dialled.map_err(|_| passing(SILENT.to_owned()))?.map_err(Obstacle::from)?;
        let request = Message::new(PROTOCOL, Request::Attempt.encode()).within(ATTEMPT_TIMEOUT);
        match transport.call(node, request).await {
            Ok(answer) => Attempt::decode(&answer).map_err(|error| {
                self.has_lost_answer = true;
                passing(error.to_string())
            }),
            Err(CallError::Remote(status)) if status.code() == StatusCode::Rejected => {
                Err(Obstacle { reason: status.text().to_owned(), is_final: true })
            }
            Err(error) => {
                self.has_lost_answer |= error.outcome() == Outcome::Unknown;
                Err(passing(explain(&error)))
            }
        }
    }

    fn conclude(&mut self, attempt: Attempt) -> Result<Initialized, Obstacle> {
        let mut initialized = Initialized::default();
        let mut may_pass = attempt.obstacle.is_some();
        let mut reasons = Vec::from_iter(attempt.obstacle);
        for service in attempt.services {
            match service.verdict {
                Verdict::Exists if self.permitted.contains(&service.name) => {
                    initialized.created.push(service.name)
                }
                Verdict::Exists => initialized.existing.push(service.name),
                verdict => {
                    may_pass |= verdict != Verdict::Refused;
                    reasons.push(format!("{}: {}", service.name, service.reason));
                    if verdict == Verdict::Permitted {
                        self.permitted.insert(service.name);
                    }
                }
            }
        }
        if reasons.is_empty() {
            initialized.created.sort();
            initialized.existing.sort();
            return Ok(initialized);
        }
        reasons.extend(initialized.created.iter().map(|name| format!("{name}: it was created")));
        Err(Obstacle { reason: reasons.join("; "), is_final: !may_pass })
    }

    fn error(&self, Obstacle { reason, is_final }: Obstacle) -> InitError {
        if self.has_lost_answer || !self.permitted.is_empty() {
            InitError::Unfinished(reason)
        } else if is_final {
            InitError::Refused(reason)
        } else {
            InitError::NotReady(reason)
        }
    }
}

/// Why a process has not answered a call of this protocol.
fn explain(error: &CallError) -> String {
    match error {
        CallError::Remote(status) if status.code() == StatusCode::Unsupported => {
            "it has started no service with a seed, or has yet to be upgraded".to_owned()
        }
        error => error.to_string(),
    }
}

/// Why an empty process waits while no other has a cluster.
pub const AWAITS_INIT: &str = "no process has a cluster to join; if this cluster or service is new, run \
                               `quorate-admin init` once; otherwise check the volumes and the seed, or restore a backup";

const PROTOCOL: ProtocolId = ProtocolId::new(0x0064);
const SILENT: &str = "no answer within the timeout";
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// It is longer than the steps of an attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
