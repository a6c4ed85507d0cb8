//! A node that stops with an error tells its peers, because it cannot report once its process has ended.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{BootId, NodeId};
use quorate_driver::handle::Stop;
use quorate_operator::protocol::{PROTOCOL, Request, encode};
use quorate_operator::report::{ErrorKind, LastError};
use quorate_raft::Seed;
use quorate_raft::error::{Misconfiguration, StartError};
use quorate_raft::status::StopReason;
use quorate_raft::storage::StorageError;
use quorate_transport::{Message, NodeIdentity, PeerEvent, PeerEvents, Transport};
use tokio::time::{Instant, timeout};

use crate::cluster::config::group_of;

/// The errors that other nodes have sent to this one.
#[derive(Default)]
pub(in crate::cluster) struct LastErrors(Mutex<BTreeMap<NodeId, Note>>);

struct Note {
    /// The process that has failed.
    boot: BootId,
    at: Instant,
    error: LastError,
}

impl LastErrors {
    pub(in crate::cluster) fn note(&self, from: NodeIdentity, error: &LastError) {
        if group_of(&error.service).is_err() {
            return;
        }
        let mut notes = self.lock();
        notes.insert(from.node, Note { boot: from.boot, at: Instant::now(), error: error.clone() });
        if notes.len() > NOTES_MAX {
            let oldest = notes.values().map(|note| note.at).min();
            notes.retain(|_, note| Some(note.at) != oldest);
        }
    }

    /// Forgets a node's error when its next process connects, so that the error explains no later outage.
    pub(in crate::cluster) async fn forget_at_restarts(&self, mut events: PeerEvents) -> Infallible {
        while let Some(event) = events.next().await {
            if let PeerEvent::Up { peer } = event {
                self.lock().retain(|node, note| *node != peer.node || note.boot == peer.boot);
            }
        }
        pending().await
    }

    pub(super) fn all(&self) -> BTreeMap<u64, LastError> {
        self.lock().iter().map(|(node, note)| (node.get(), note.error.clone())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Note>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tells the nodes of the seed that a service has failed. A service that has not started knows no other
/// members. A lost call costs only the precision of the status.
pub(in crate::cluster) async fn tell_peers(
    transport: &dyn Transport,
    seed: &str,
    service: &str,
    kind: ErrorKind,
) {
    let request = Request::NoteError(LastError { service: service.to_owned(), kind });
    let Ok(body) = encode(&request) else { return };
    let tell = async |address: String| {
        let node = transport.dial(&address).await.ok().filter(|node| *node != transport.local().node)?;
        transport.call(node, Message::new(PROTOCOL, body.clone())).await.ok()
    };
    let tell_all = async |name: String| {
        let addresses = transport.resolve_seed(&name).await.unwrap_or_default();
        join_all(addresses.into_iter().map(tell)).await;
    };
    let _ = timeout(TELL_TIMEOUT, join_all(Seed::new(seed, 1).addresses.into_iter().map(tell_all))).await;
}

pub(in crate::cluster) fn kind_of_start(error: &StartError) -> ErrorKind {
    match error {
        StartError::Restore(_) => ErrorKind::StoredState,
        StartError::Storage(error) => kind_of_storage(error),
        StartError::Misconfigured(Misconfiguration::ApplicationTooOld { .. }) => ErrorKind::ProgramTooOld,
        _ => ErrorKind::Other,
    }
}

pub(in crate::cluster) fn kind_of_stop(stop: &Stop) -> ErrorKind {
    let Stop::Failed(error) = stop else { return ErrorKind::Other };
    match error.downcast_ref() {
        Some(StopReason::StateMachine(_)) => ErrorKind::StateMachine,
        Some(StopReason::Storage(error)) => kind_of_storage(error),
        Some(StopReason::Misconfigured(Misconfiguration::ApplicationTooOld { .. })) => {
            ErrorKind::ProgramTooOld
        }
        _ => ErrorKind::Other,
    }
}

fn kind_of_storage(error: &StorageError) -> ErrorKind {
    if matches!(error, StorageError::Full(_)) { ErrorKind::FullDisk } else { ErrorKind::Storage }
}

/// A clause about the node.
pub(super) fn describe(LastError { service, kind }: &LastError) -> String {
    match kind {
        ErrorKind::StoredState => format!("its program cannot load the stored state of `{service}`"),
        ErrorKind::StateMachine => {
            format!("its program cannot decode a command or snapshot of `{service}`, or has panicked")
        }
        ErrorKind::ProgramTooOld => format!("its program is older than the committed version of `{service}`"),
        ErrorKind::FullDisk => "its disk is full".to_owned(),
        ErrorKind::Storage => format!("its storage of `{service}` has failed"),
        ErrorKind::Other => format!("its service `{service}` has failed"),
    }
}

/// A node that has left the cluster never connects again.
const NOTES_MAX: usize = 64;
/// How long a silent peer may delay the stop.
const TELL_TIMEOUT: Duration = Duration::from_secs(2);
