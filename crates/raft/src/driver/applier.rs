use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

use bytes::Bytes;
use quorate_driver::Inbox;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use super::RaftHost;
use super::stop::{Stop, StopReason, panic_text};
use super::work::{Answerable, Job};
use crate::engine::Input;
use crate::entry::{EntryId, EntryPayload};
use crate::recovery::Backup;
use crate::state_machine::{Command, StateMachine};
use crate::storage::{Snapshot, SnapshotMeta, StorageError};

/// The state machine's task. It runs applies, reads and snapshots in the engine's order.
///
/// Batches are bounded, so they run inline. Snapshots and restores run on the blocking pool. The task ends
/// when the queue is closed and drained, or when the state machine fails.
pub(crate) async fn run<S: StateMachine>(
    machine: S,
    jobs: mpsc::UnboundedReceiver<Job<S>>,
    inbox: Inbox<RaftHost<S>>,
) {
    let mut served = pin!(serve(machine, jobs, &inbox));
    // Application destructors run in many places. An uncaught panic in one would end this task silently and
    // hang the node.
    let served = poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| served.as_mut().poll(cx))) {
        Ok(poll) => poll,
        Err(payload) => Poll::Ready(Err(panicked(payload.as_ref()))),
    });
    if let Err(reason) = served.await {
        inbox.stop(Stop::Failed(reason));
    }
}

async fn serve<S: StateMachine>(
    mut machine: S,
    mut jobs: mpsc::UnboundedReceiver<Job<S>>,
    inbox: &Inbox<RaftHost<S>>,
) -> Result<(), StopReason> {
    let mut applied = EntryId::ZERO;
    while let Some(job) = jobs.recv().await {
        match job {
            Job::Apply(batch) => {
                applied = apply(&mut machine, batch)?;
                inbox.complete(Input::Applied(applied.index).into());
            }
            Job::Read(read) => read(Ok(&machine)),
            Job::TakeSnapshot(last) => {
                let data;
                (machine, data) = aside(machine, |machine| Ok(machine.snapshot())).await?;
                inbox.complete(Input::SnapshotTaken { last, data }.into());
            }
            Job::Backup(lineage, reply, _permit) => {
                let data;
                (machine, data) = aside(machine, |machine| Ok(machine.snapshot())).await?;
                let _ = reply.send(Backup { last: applied, lineage, data });
            }
            Job::Restore(meta, snapshot) => {
                let Some(snapshot) = await_snapshot(&meta, snapshot).await? else { return Ok(()) };
                applied = snapshot.meta.last;
                let data = snapshot.data;
                (machine, ()) = aside(machine, |machine| {
                    machine.restore(data).map_err(|error| StopReason::StateMachine(error.to_string()))
                })
                .await?;
                inbox.complete(Input::Applied(applied.index).into());
            }
        }
        // Yield to the engine's task, which may share this thread.
        tokio::task::consume_budget().await;
    }
    Ok(())
}

/// Applies a batch and answers its proposals. Returns the last entry.
fn apply<S: StateMachine>(machine: &mut S, batch: Vec<Answerable<S>>) -> Result<EntryId, StopReason> {
    let mut commands = Vec::with_capacity(batch.len());
    let mut replies = Vec::with_capacity(batch.len());
    let mut applied = EntryId::ZERO;
    let responses = guarded(|| {
        for (committed, reply) in batch {
            applied = committed.id;
            if let EntryPayload::Command(bytes) = committed.payload {
                // Copy, so that a retained command does not pin a whole message or read buffer.
                let command = S::Command::decode(Bytes::copy_from_slice(&bytes));
                let at = |error| StopReason::StateMachine(format!("entry {}: {error}", committed.id));
                commands.push(command.map_err(at)?);
                replies.push(reply);
            }
        }
        Ok(if commands.is_empty() { Vec::new() } else { machine.apply(commands) })
    })?;
    if responses.len() != replies.len() {
        let (responses, commands) = (responses.len(), replies.len());
        let text = format!("apply returned {responses} responses for {commands} commands");
        return Err(StopReason::StateMachine(text));
    }
    let mut answered = Ok(());
    for (reply, response) in replies.into_iter().zip(responses) {
        // Unwanted responses are dropped here, one at a time, because a double panic would abort the process.
        let sent = guarded(|| {
            match reply {
                Some(reply) => reply.send(Ok(response)),
                None => drop(response),
            }
            Ok(())
        });
        answered = answered.and(sent);
    }
    answered.map(|()| applied)
}

/// Waits for the snapshot to restore. `None` if the storage has stopped, which it reports itself.
async fn await_snapshot(
    meta: &SnapshotMeta,
    snapshot: oneshot::Receiver<Result<Option<Snapshot>, StorageError>>,
) -> Result<Option<Snapshot>, StopReason> {
    let Ok(loaded) = snapshot.await else { return Ok(None) };
    let covers = |snapshot: &Snapshot| snapshot.meta.last.index >= meta.last.index;
    match loaded?.filter(covers) {
        Some(snapshot) => Ok(Some(snapshot)),
        None => Err(StorageError::Damaged(format!("the snapshot at {} is missing", meta.last)).into()),
    }
}

/// Moves the state machine to the blocking pool for one operation.
async fn aside<S: StateMachine, R: Send + 'static>(
    mut machine: S,
    work: impl FnOnce(&mut S) -> Result<R, StopReason> + Send + 'static,
) -> Result<(S, R), StopReason> {
    let task = spawn_blocking(move || {
        let result = guarded(|| work(&mut machine))?;
        Ok((machine, result))
    });
    task.await.unwrap_or_else(|error| {
        // `guarded` does not cover the destructor of a failed state machine.
        Err(error.try_into_panic().map_or(StopReason::Runtime, |payload| panicked(payload.as_ref())))
    })
}

fn guarded<R>(work: impl FnOnce() -> Result<R, StopReason>) -> Result<R, StopReason> {
    let caught = catch_unwind(AssertUnwindSafe(work));
    caught.unwrap_or_else(|payload| Err(panicked(payload.as_ref())))
}

fn panicked(payload: &(dyn Any + Send)) -> StopReason {
    StopReason::StateMachine(panic_text(payload))
}
