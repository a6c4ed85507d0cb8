//! Decides whether a service may start in this directory, and whether it may start empty.

use std::time::Duration;

use quorate_core::InvalidConfig;
use quorate_raft::storage::Storage;

use super::directory::{Directory, Marker};
use super::kind::{Kind, Layout, Naming};
use super::node::{Resources, blocking};
use super::registry::{Admission, Slot};
use super::restore::{StagedBackup, staged_names};
use super::{Cluster, Error, Handle};

/// A service that may start.
pub(super) struct Admitted<'a> {
    pub(super) slot: Slot<'a>,
    /// Whether it may form without `init`.
    pub(super) may_bootstrap: bool,
    /// Why it must not form even after `init`.
    pub(super) ban: Option<&'static str>,
    /// The backup that it must restore.
    pub(super) backup: Option<StagedBackup>,
}

impl Cluster {
    /// Reserves a service's name, and decides how the service starts. `is_stored` says whether it has data
    /// here.
    ///
    /// A service that bootstraps where it once had data would serve an empty state in place of the lost one.
    /// In doubt, it may therefore only join its peers.
    pub(super) async fn admit<'a>(
        &'a self,
        resources: &Resources,
        name: &'a str,
        layout: Layout,
        is_stored: bool,
    ) -> Result<Admitted<'a>, Error> {
        // The program may have installed its recorder since the node's start.
        #[cfg(feature = "metrics")]
        crate::telemetry::describe();
        let directory = &resources.directory;
        let failed = |error: std::io::Error| Error::start(format!("the service `{name}`"), error);
        let markers = directory.markers().map_err(failed)?;
        self.registry.set_staged(staged_names(&directory.path).map_err(failed)?);
        let is_removed = self.config.removing.iter().any(|listed| listed == name);
        let is_new = !is_stored && !markers.iter().any(|marker| marker.service == name);
        let guessable_secret = self.config.guessable_secret();
        let is_new_node = !is_stored && markers.is_empty() && directory.groups_with_data().is_empty();
        let ban = if is_stored {
            None
        } else if !is_new {
            Some(LOST)
        } else if is_new_node && guessable_secret.is_some() {
            // An empty node may still join an existing cluster that has this secret.
            guessable_secret
        } else if is_removed && !self.config.may_bootstrap {
            Some(REMOVED)
        } else {
            None
        };
        let hint = match ban {
            None if is_new => self.why_only_init_creates(directory, &markers, name),
            ban => ban,
        };
        let admission = Admission { layout, is_stored, is_new, hint, is_removed };
        // This comes first, so that an operator never takes the first service for the only one.
        let kept = markers.iter().filter(|marker| !self.config.removing.contains(&marker.service));
        self.registry.set_stored(kept.map(|marker| (marker.service.clone(), marker.kind())).collect());
        let slot = self.registry.claim(name, admission)?;
        for marker in &markers {
            check_against(marker, name, layout.kind)?;
        }
        let backup = StagedBackup::claim(&directory.path, name, layout.kind, !is_new)?;

        // A client of one of these groups keeps trying, because its service may start soon.
        let mut expected = Vec::from_iter(resources.directory.groups_with_data());
        expected.extend(layout.group);
        self.registry.name_services_on(&resources.transport, expected);
        // A secret that is the reason for the ban is logged below.
        if ban != guessable_secret {
            if let Some(warning) = guessable_secret {
                tracing::warn!(service = name, "{warning}");
            }
        }
        match hint {
            Some(reason) => tracing::warn!(service = name, "{reason}"),
            None if is_new => directory.set_pending(name).map_err(|error| slot.failed(error))?,
            None => {}
        }
        if let Some(group) = layout.group {
            if !is_stored && !directory.groups_with_data().is_empty() {
                self.until_healed(directory, group).await?;
            }
        }
        Ok(Admitted { slot, may_bootstrap: self.config.may_bootstrap && hint.is_none(), ban, backup })
    }

    /// Why a service that is new to this directory may be a mistake, which `may_bootstrap` must not act on.
    fn why_only_init_creates(
        &self,
        directory: &Directory,
        markers: &[Marker],
        name: &str,
    ) -> Option<&'static str> {
        let backups = self.registry.unclaimed_backups();
        if directory.was_deleted(name) {
            Some(DELETED)
        } else if self.config.is_local {
            // A program under development gains services in any order.
            None
        } else if !backups.is_empty() && !backups.iter().any(|backup| backup == name) {
            Some(UNCLAIMED_BACKUP)
        } else if directory.is_pending(name) {
            // A first start may have ended after a later service had formed.
            None
        } else {
            self.has_unclaimed_data(directory, markers).then_some(UNCLAIMED)
        }
    }

    /// Whether there is data that belongs to none of the started services. It may be the next one's, under
    /// another name.
    fn has_unclaimed_data(&self, directory: &Directory, markers: &[Marker]) -> bool {
        let started = self.registry.layouts();
        let is_unclaimed =
            |marker: &Marker| marker.kind().naming != Naming::Label && !started.contains_key(&marker.service);
        markers.iter().any(is_unclaimed)
            || directory
                .groups_with_data()
                .iter()
                .any(|group| !started.values().any(|layout| layout.owns(*group)))
    }

    /// A corrupt log takes no new group until the earlier services have healed it.
    async fn until_healed(&self, directory: &Directory, group: u64) -> Result<(), Error> {
        for _ in 0..HEALING_SECONDS_MAX {
            let mut log = directory.log.group(group);
            if !blocking(move || log.recover().is_err_and(|error| error.is_corruption())).await? {
                break;
            }
            if let Ok(stop) = tokio::time::timeout(Duration::from_secs(1), self.stopped()).await {
                return Err(Error::Stopped(stop));
            }
        }
        Ok(())
    }
}

/// Refuses a service that conflicts with one that has had data here.
fn check_against(marker: &Marker, name: &str, kind: Kind) -> Result<(), InvalidConfig> {
    let Marker { service, kind_name: stored } = marker;
    let allowed = if service == name && stored != kind.name {
        format!("another name, because this one's data belongs to `Cluster::{stored}`")
    } else if service != name && stored == kind.name && kind.naming == Naming::Files {
        format!("`{service}`, until that leaderless store has been deleted on all nodes")
    } else {
        return Ok(());
    };
    Err(InvalidConfig::new("service", name, allowed))
}

const HEALING_SECONDS_MAX: u32 = 600;
const LOST: &str = "it has lost its data on this node, so it joins its peers but does not start empty; if they have none either, \
                    restore a backup, or accept the loss: delete its `.joined` file on each node, restart, and run `quorate-admin init`";
const REMOVED: &str = "it is in `removing`, so it joins its peers but does not start empty";
const UNCLAIMED: &str = "the directory has data that no service has claimed before it; check its name and the --service of a \
                         restore before you run `quorate-admin init`";
const UNCLAIMED_BACKUP: &str = "the folder `restore` has a backup that no service has claimed before it; check that file's name \
                                before you run `quorate-admin init`";
const DELETED: &str = "this process has deleted its data, so it joins its peers but does not start empty; if they have none \
                       either, restore a backup, or run `quorate-admin init`";
