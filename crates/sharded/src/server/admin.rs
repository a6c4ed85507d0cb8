//! Carries out an operator's calls.

use quorate_core::Outcome;
use quorate_partition::{BoxError, PartitionId};
use quorate_raft::SerdeStateMachine;

use super::Shared;
use super::range_node::{Control, RangeNode, commit_version};
use crate::protocol::{Acted, Action, Admin};
use crate::server::coordinator::group::Group;
use crate::state::metadata::recovery::{NOT_EMPTY, Source, no_copy};
use crate::state::metadata::{self, Metadata, Rejection, Restore, recovery};
use crate::state::range::{Applied, RestoreStep};
use crate::types::blocking::blocking;

impl Shared {
    pub(super) async fn administer(&self, request: Admin) -> Result<Acted, BoxError> {
        let verdict = |result: Result<(), String>| result.map_or_else(Acted::Refused, |()| Acted::Done);
        match request {
            Admin::BackupPage { download, offset, bytes_max } => {
                self.download(download, offset, bytes_max).await
            }
            Admin::Restore(restore) => self.record_restore(restore).await,
            Admin::RestoreRange(range, step) => {
                Group::prepare(self, range).await?.call(Action::Restore(step)).await
            }
            Admin::Recover { range, group, source } => {
                if let Err(refusal) = self.check_upgraded().await? {
                    return Ok(Acted::Refused(refusal));
                }
                if source == Source::Salvage && Group::salvage_holder(self, range).await?.is_none() {
                    return Ok(Acted::Refused(no_copy(range)));
                }
                let command = metadata::Command::Recovery(recovery::Command::Range { range, group, source });
                Ok(self.propose(command).await?.map_or(Acted::Pending, |()| Acted::Done))
            }
            Admin::CommitVersion(None) => commit_version(&self.metadata, Metadata::APPLICATION_VERSION).await,
            Admin::CommitVersion(Some((range, version))) => self.commit_range(range, version).await,
            Admin::Health => Ok(verdict(self.health().map_err(|why| why.to_string()))),
            Admin::ReserveStop(time) => Ok(verdict(self.reserve_stop_in_time(time).await)),
            Admin::KeepReplica(range) => self.keep_replica(range).await,
            Admin::RaiseReplicas => self.raise_replicas().await,
        }
    }

    async fn keep_replica(&self, range: PartitionId) -> Result<Acted, BoxError> {
        let group = self.view().groups.get(&range).map(|group| group.id);
        let Some(node) = group.and_then(|group| self.replica(range, group)) else {
            return Ok(Acted::Refused(format!("node {} has no replica of {range}", self.id)));
        };
        match node.keep_replica().await {
            Ok(_) => Ok(Acted::Done),
            Err(error) if error.outcome() == Outcome::NotDone => Ok(Acted::Refused(error.to_string())),
            Err(error) => Err(error.into()),
        }
    }

    /// Refuses a restore or recovery until the metadata group has committed the version that applies it.
    async fn check_upgraded(&self) -> Result<Result<(), String>, BoxError> {
        self.metadata.read(|_| ()).await?;
        let is_upgraded = self.metadata.status().application_version >= Metadata::APPLICATION_VERSION;
        let advice = "the metadata has not committed its version; start or drain each node that is down and, with \
                      `manual_version_commit`, call `commit_version`";
        Ok(if is_upgraded { Ok(()) } else { Err(advice.to_owned()) })
    }

    async fn commit_range(&self, range: PartitionId, version: u32) -> Result<Acted, BoxError> {
        if !self.metadata.read(move |metadata| metadata.groups.contains_key(&range)).await? {
            return Ok(Acted::Done);
        }
        Group::prepare(self, range).await?.call(Action::CommitVersion(version)).await
    }

    /// The first range closes before the metadata records the restore, because only its log can rule out a
    /// command.
    async fn record_restore(&self, restore: Restore) -> Result<Acted, BoxError> {
        let outline =
            |it: &Metadata| Some((it.restore.is_some(), it.map()?.len(), it.map()?.lookup(b"").id()));
        // A cluster that is still forming has not committed its version either, which is no reason for a
        // final refusal.
        let outline =
            self.metadata.read(move |it| outline(it)).await?.ok_or("the cluster has not formed yet")?;
        if let Err(refusal) = self.check_upgraded().await? {
            return Ok(Acted::Refused(refusal));
        }
        match outline {
            (true, ..) => {}
            (false, 1, first) => {
                let closed =
                    Group::prepare(self, first).await?.call(Action::Restore(RestoreStep::Close)).await?;
                // Another call may have begun this restore meanwhile.
                if matches!(closed, Acted::Refused(_))
                    && self.metadata.read(|it| it.restore.is_none()).await?
                {
                    return Ok(closed);
                }
            }
            (false, ..) => return Ok(Acted::Refused(NOT_EMPTY.to_owned())),
        }
        match self.propose(metadata::Command::Restore(restore)).await? {
            Err(rejection @ Rejection::Stale) => Err(rejection.into()),
            result => Ok(result.map_or_else(|it| Acted::Refused(it.to_string()), |()| Acted::Done)),
        }
    }

    /// Answers `Done` once the range has been restored, or has closed.
    pub(super) async fn restore_replica(
        &self,
        node: RangeNode,
        mut step: RestoreStep,
    ) -> Result<Acted, BoxError> {
        // The client goes on from what was imported.
        if let RestoreStep::Import(page) = &mut step {
            page.is_last &= page.bytes.len() <= self.config.page_bytes;
            page.bytes.truncate(self.config.page_bytes);
        }
        let is_inline = self.config.simulation_seed.is_some();
        let is_close = matches!(step, RestoreStep::Close);
        let digest = step.digest();
        let check_part = self.shard_type.check_part;
        let is_managed = self.config.managed.is_some();
        let id = self.id;
        let work = async move {
            if let RestoreStep::Install(digest) = step {
                // A state that the program cannot take would stop all replicas.
                let read =
                    node.read(move |range| range.awaits_restore().then(|| range.imported_part(digest)));
                let Some(part) = read.await?.transpose()? else {
                    return Ok(Acted::Done);
                };
                let version = node.status().application_version;
                if let Err(mut cause) = blocking(is_inline, move || check_part(&part, version)).await {
                    // It can quote a value, and a `Cluster` shows a restore's failure without authentication.
                    if is_managed {
                        tracing::error!(%cause, "this program cannot take the backup's state");
                        cause = format!("see the log of node {id}");
                    }
                    return Ok(Acted::Refused(format!(
                        "this program cannot take the backup's state: {cause}"
                    )));
                }
            }
            match node.control(Control::Restore(step)).await? {
                Applied::HandedOver(Err(cause)) if is_close => Ok(Acted::Refused(cause)),
                Applied::HandedOver(Err(cause)) => Err(cause.into()),
                _ => {
                    let imported = node
                        .local(move |range| Some(range.imported(digest?)).filter(|_| range.awaits_restore()));
                    Ok(imported.await?.map_or(Acted::Done, Acted::Imported))
                }
            }
        };
        // A large state takes longer than a call, so the work must outlast it.
        tokio::spawn(work).await?
    }
}
