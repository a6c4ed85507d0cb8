//! What answers other processes once a leaderless store runs. An empty node must not claim to have the store
//! while it searches for it.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use quorate_quorum::{Store, admin};
use quorate_transport::{Registration, Transport};
use tokio::task::JoinSet;

use super::presence;
use crate::cluster::error::BoxError;

/// They answer until this is dropped.
pub(super) struct Companions {
    started: Arc<OnceLock<Result<Servers, Failure>>>,
    _waiting: JoinSet<()>,
}

pub(super) type Failure = Arc<dyn std::error::Error + Send + Sync>;

struct Servers {
    _admin: admin::Server,
    _announcement: Registration,
}

impl Companions {
    /// Starts them as soon as the node has found the store. A node that was empty has no `announcement` yet.
    /// `damaged` is the file that the node has set aside.
    pub(super) fn start(
        store: &Store,
        transport: &Arc<dyn Transport>,
        announcement: Option<Registration>,
        damaged: Option<PathBuf>,
    ) -> Self {
        let started = Arc::<OnceLock<_>>::default();
        let mut waiting = JoinSet::new();
        let transport = Arc::downgrade(transport);
        let start = move |store: &Store| {
            Servers::start(store, &transport, announcement, damaged).map_err(Failure::from)
        };
        if store.has_found_cluster() {
            started.get_or_init(|| start(store));
        } else {
            let store = store.clone();
            let started = Arc::clone(&started);
            waiting.spawn(async move {
                if store.found_cluster().await.is_err() {
                    return;
                }
                let servers = started.get_or_init(|| start(&store));
                if servers.is_err() {
                    store.shutdown().await;
                }
            });
        }
        Self { started, _waiting: waiting }
    }

    pub(super) fn have_started(&self) -> bool {
        self.started.get().is_some_and(Result::is_ok)
    }

    /// Why the store must not run.
    pub(super) fn failure(&self) -> Option<Failure> {
        self.started.get()?.as_ref().err().cloned()
    }
}

impl Servers {
    fn start(
        store: &Store,
        transport: &Weak<dyn Transport>,
        announcement: Option<Registration>,
        damaged: Option<PathBuf>,
    ) -> Result<Self, BoxError> {
        let is_only_replica = store.view().replicas == 1;
        if let (Some(damaged), true) = (damaged, is_only_replica) {
            return Err(format!(
                "{} had the only replica of its keys; restore a backup, or delete it to accept the loss",
                damaged.display()
            )
            .into());
        }
        let transport = transport.upgrade().ok_or("the node has stopped")?;
        let announcement = match announcement {
            Some(announcement) => announcement,
            None => presence::announce(&*transport)?,
        };
        Ok(Self { _admin: admin::Server::start(store, transport)?, _announcement: announcement })
    }
}
