//! A job queue in two versions, with a background task that requeues running jobs.

use std::collections::{BTreeMap, HashSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_harness::raft::client::Queryable;
use quorate_harness::raft::status::RoleKind;
use quorate_harness::raft::{ApplyContext, Node, SerdeStateMachine};
use quorate_harness::{Harness, Rng};
use serde::{Deserialize, Serialize};

pub(crate) const HASH_ORDER: u8 = 1;
pub(crate) const TASK_UNWRAPS: u8 = 2;
pub(crate) const UNVERSIONED_CHANGE: u8 = 3;
pub(crate) const UNVERSIONED_COMMAND: u8 = 4;
pub(crate) const SKIPPED_FIELD: u8 = 5;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Scheduler<const BUG: u8> {
    pending: HashSet<u32>,
    /// The worker of each job.
    running: BTreeMap<u32, u8>,
    #[serde(default, skip_serializing_if = "is_skipped::<BUG>")]
    next_job: u32,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Submit,
    Claim {
        worker: u8,
    },
    Finish {
        worker: u8,
    },
    /// Only the background task proposes this.
    Requeue,
}

impl<const BUG: u8> SerdeStateMachine for Scheduler<BUG> {
    type Command = Command;
    type Response = Option<u32>;

    fn apply(&mut self, command: Command, _: &ApplyContext) -> Option<u32> {
        match command {
            Command::Submit => {
                self.next_job += 1;
                self.pending.insert(self.next_job);
                Some(self.next_job)
            }
            Command::Claim { worker } => {
                let mut jobs = self.pending.iter().copied();
                let job = if BUG == HASH_ORDER { jobs.next() } else { jobs.min() }?;
                self.start(job, worker)
            }
            Command::Finish { worker } => {
                let job = *self.running.iter().find(|(_, owner)| **owner == worker)?.0;
                self.running.remove(&job).map(|_| job)
            }
            Command::Requeue => {
                self.running.pop_first().map(|(job, _)| job).inspect(|job| _ = self.pending.insert(*job))
            }
        }
    }
}

impl<const BUG: u8> Scheduler<BUG> {
    fn start(&mut self, job: u32, worker: u8) -> Option<u32> {
        self.running.insert(job, worker);
        self.pending.take(&job)
    }
}

impl<const BUG: u8> Queryable for Scheduler<BUG> {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.pending.len()
    }
}

/// Version 1 runs the newest job first, counts its claims, and can cancel jobs.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Next<const BUG: u8> {
    #[serde(flatten)]
    jobs: Scheduler<0>,
    #[serde(default)]
    claims: usize,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum NextCommand {
    CancelAll,
    Submit,
    Claim { worker: u8 },
    Finish { worker: u8 },
    Requeue,
}

impl<const BUG: u8> SerdeStateMachine for Next<BUG> {
    type Command = NextCommand;
    type Response = Option<u32>;

    const APPLICATION_VERSION: u32 = 1;

    fn required_version(command: &NextCommand) -> u32 {
        u32::from(*command == NextCommand::CancelAll && BUG != UNVERSIONED_COMMAND)
    }

    fn migrate(&mut self, _: RangeInclusive<u32>, _: &ApplyContext) {
        self.claims = self.jobs.running.len();
    }

    fn apply(&mut self, command: NextCommand, context: &ApplyContext) -> Option<u32> {
        let is_upgraded = context.application_version() >= 1;
        let unchanged = match command {
            NextCommand::CancelAll => return self.jobs.pending.drain().max(),
            NextCommand::Claim { worker } if is_upgraded || BUG == UNVERSIONED_CHANGE => {
                self.claims += usize::from(is_upgraded);
                return self.jobs.start(*self.jobs.pending.iter().max()?, worker);
            }
            NextCommand::Claim { worker } => Command::Claim { worker },
            NextCommand::Submit => Command::Submit,
            NextCommand::Finish { worker } => Command::Finish { worker },
            NextCommand::Requeue => Command::Requeue,
        };
        SerdeStateMachine::apply(&mut self.jobs, unchanged, context)
    }
}

impl<const BUG: u8> Queryable for Next<BUG> {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.jobs.query(())
    }
}

pub(crate) fn direct<const BUG: u8>() -> Harness<Scheduler<BUG>> {
    let command = |rng: &mut Rng| match (rng.index(4), rng.index(2) as u8) {
        (0, worker) => Command::Claim { worker },
        (1, worker) => Command::Finish { worker },
        _ => Command::Submit,
    };
    Harness::new(Scheduler::default, command)
        .queries(|_| ())
        .invariant("no running job is pending", |it| it.running.keys().all(|job| !it.pending.contains(job)))
}

pub(crate) fn served<const BUG: u8>() -> Harness<Scheduler<BUG>> {
    direct().service(|node, boot| match BUG {
        // A task that the harness does not know of.
        TASK_UNWRAPS => drop(tokio::spawn(requeue(node.clone()))),
        _ => boot.spawn(requeue(node.clone())),
    })
}

pub(crate) fn next<const BUG: u8>() -> Harness<Next<BUG>> {
    let command = |rng: &mut Rng| match (rng.index(8), rng.index(2) as u8) {
        (0, _) => NextCommand::CancelAll,
        (1 | 2, worker) => NextCommand::Claim { worker },
        (3, worker) => NextCommand::Finish { worker },
        _ => NextCommand::Submit,
    };
    Harness::new(Next::default, command).queries(|_| ())
}

async fn requeue<const BUG: u8>(node: Node<Scheduler<BUG>>) {
    while tokio::time::timeout(Duration::from_millis(700), node.stopped()).await.is_err() {
        if node.status().role == RoleKind::Leader {
            let requeued = node.propose(Command::Requeue).await;
            if let (TASK_UNWRAPS, Ok(job)) = (BUG, requeued) {
                job.expect("some job is running");
            }
        }
    }
}

fn is_skipped<const BUG: u8>(_: &u32) -> bool {
    BUG == SKIPPED_FIELD
}
