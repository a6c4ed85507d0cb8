//! Recovers a range that has lost its majority.

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use quorate_partition::{PartitionId, Step};
use tokio::time::{Instant, sleep};

use super::admin::in_doubt;
use super::{Client, Shared};
use crate::protocol::{Acted, Action, Admin, ReplicaState, Request};
use crate::state::metadata::recovery::{Source, no_copy};
use crate::state::metadata::{Group, Metadata};
use crate::{Error, Shard};

/// What the operator allows.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Remedy {
    Copy,
    CopyOrEmpty,
    Skip(u64),
}

/// A node, and what it has of a range.
type Holder = (u64, ReplicaState);

/// A remote client needs [`remote_admin`](crate::Config::remote_admin) for these, and a credential that may
/// administer.
impl<S: Shard> Client<S> {
    /// Makes a range serve again from its most recent copy, after the permanent loss of its majority. It does
    /// nothing to a range that has one, so repeating it is safe.
    ///
    /// **Writes that have not reached that copy are lost.** The range's silent nodes count as dead from then
    /// on, and lose their replicas of it if they return. It gets new replicas as after any death.
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] if no node that answers has a copy, or if the copies have panicked.
    /// [`Error::Unavailable`] if a silent node still runs its replica. After [`Error::Indeterminate`] the
    /// recovery may go on.
    #[doc(alias("force recover", "unsafe recovery"))]
    pub async fn recover_range(&self, range: PartitionId) -> Result<(), Error> {
        self.0.recover(range, Remedy::Copy).await
    }

    /// Like [`recover_range`](Self::recover_range), but a range without any copy starts empty. First start
    /// one of its nodes on a new disk, with its old ID.
    ///
    /// # Errors
    ///
    /// As for `recover_range`.
    pub async fn abandon_range(&self, range: PartitionId) -> Result<(), Error> {
        self.0.recover(range, Remedy::CopyOrEmpty).await
    }

    /// Takes the command at which a range's replicas have panicked out of its log, and recovers the range
    /// from one of them. All other commands stay. [`ReplicaFailed`](crate::Event::ReplicaFailed) names the
    /// entry.
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] if the range serves, if `index` is not the furthest entry at which a replica has
    /// stopped, or if one of its nodes is down but not dead. Also if a replica has applied the command, which
    /// may have been acknowledged. One that has yet to apply it is tried first, and the range keeps the
    /// command if that succeeds. Otherwise as for [`recover_range`](Self::recover_range).
    #[doc(alias("poison pill", "crash loop"))]
    pub async fn skip_command(&self, range: PartitionId, index: u64) -> Result<(), Error> {
        self.0.recover(range, Remedy::Skip(index)).await
    }
}

impl Shared {
    fn recover(&self, range: PartitionId, remedy: Remedy) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let start = Instant::now();
            let first = loop {
                match self.begin_recovery(&self.metadata().await?, range, remedy).await {
                    Err(Error::Unavailable(_)) if start.elapsed() < self.timeout => sleep(self.pause()).await,
                    result => break result?,
                }
            };
            let (Some(mut source), start) = (first, Instant::now()) else { return Ok(()) };
            loop {
                let metadata = self.metadata().await.map_err(in_doubt)?;
                if metadata.recoveries.source(range).is_none() {
                    break;
                } else if start.elapsed() >= self.timeout {
                    let cause = format!("range {range} does not serve yet; check the health of its nodes");
                    return Err(Error::Indeterminate(cause));
                }
                // The copy may have panicked, or be lost.
                match self.begin_recovery(&metadata, range, remedy).await {
                    Ok(next) => source = next.unwrap_or(source),
                    Err(Error::Unavailable(_)) => {}
                    Err(error) => return Err(Error::Indeterminate(error.cause().to_string())),
                }
                sleep(self.pause()).await;
            }
            match (remedy, source) {
                (Remedy::Skip(index), Source::Copy { node, skip: None, .. }) => {
                    Err(Error::Rejected(format!(
                        "node {node} has applied entry {index} without a panic, and the range serves from its copy"
                    )))
                }
                _ => Ok(()),
            }
        })
    }

    /// Also covers the other range of a running split or merge, without which the range cannot serve. Returns
    /// `None` for a range with a majority.
    pub(crate) async fn begin_recovery(
        &self,
        metadata: &Metadata,
        range: PartitionId,
        remedy: Remedy,
    ) -> Result<Option<Source>, Error> {
        let catalog = metadata.catalog.as_ref().filter(|_| metadata.groups.contains_key(&range));
        let catalog = catalog.ok_or_else(|| Error::Rejected(format!("there is no range {range}")))?;
        if metadata.running_restore().is_some() {
            return Err(Error::Rejected("the cluster is being restored; restore into a new one".into()));
        }
        let is_stuck = catalog.stuck().any(|other| other == range);
        let source = self.replace_group(metadata, range, remedy, is_stuck).await?;
        let plain = if remedy == Remedy::CopyOrEmpty { remedy } else { Remedy::Copy };
        let partner = metadata.steps().find_map(|step| match step {
            // The split starts again from the parent's state.
            Step::Split { left, right } if left.id() == range => Some((right.id(), Remedy::CopyOrEmpty)),
            Step::Merge { merged, right } if merged.id() == range => Some((right.id(), plain)),
            Step::Merge { merged, right } if right.id() == range => Some((merged.id(), plain)),
            _ => None,
        });
        if let Some((partner, remedy)) = partner.filter(|_| source.is_some() || is_stuck) {
            self.replace_group(metadata, partner, remedy, is_stuck).await?;
        }
        Ok(source)
    }

    async fn replace_group(
        &self,
        metadata: &Metadata,
        range: PartitionId,
        remedy: Remedy,
        is_stuck: bool,
    ) -> Result<Option<Source>, Error> {
        let group = &metadata.groups[&range];
        let running = metadata.recoveries.source(range);
        // A node that the cluster still hears may have a later copy.
        let answers = self.ask_replicas(group, |node| metadata.answers(node)).await;
        let states = answers.into_iter().collect::<Result<Vec<_>, _>>()?;
        let is_source = |(own, it): &Holder| {
            matches!(running, Some(Source::Copy { node, .. }) if node == *own)
                && it.last.1 > 0
                && !it.has_panicked
        };
        if states.iter().any(is_source) {
            return Ok(running);
        }
        // The copy that was to give it its keys may be lost too.
        let is_orphan = running == Some(Source::Salvage)
            && remedy == Remedy::CopyOrEmpty
            && metadata.salvage_holders(range).is_none_or(|(_, holders)| holders.is_empty());
        if !is_orphan && self.can_serve(metadata, group, &states, is_stuck).await? {
            return match remedy {
                Remedy::Skip(_) => Err(Error::Rejected(format!("range {range} has a majority that runs"))),
                _ => Ok(running),
            };
        }
        self.check_silent_nodes(metadata, range, remedy, &states).await?;
        let has_keys = group.bootstrapper.is_none() && !is_orphan;
        let copies = latest_copies(metadata, range, if has_keys { &states } else { &[] });
        let skip = if let Remedy::Skip(index) = remedy { Some(index) } else { None };
        let source = match copies.is_empty() && skip.is_none() && !states.is_empty() {
            true => Source::Salvage,
            false => choose_copy(range, &copies, skip).map_err(Error::Rejected)?,
        };
        let recover = async |source| self.administer(Admin::Recover { range, group: group.id, source }).await;
        let answer = match recover(source).await {
            Err(Error::Rejected(_)) if source == Source::Salvage && remedy == Remedy::CopyOrEmpty => {
                recover(Source::Empty).await
            }
            answer => answer,
        };
        match answer.map_err(in_doubt)? {
            Acted::Pending => Err(Error::Unavailable(format!("range {range} has changed meanwhile"))),
            _ => Ok(Some(source)),
        }
    }

    /// Nodes that do not reach the coordinator may still serve the range, or have acknowledged the command
    /// that is to be skipped.
    async fn check_silent_nodes(
        &self,
        metadata: &Metadata,
        range: PartitionId,
        remedy: Remedy,
        states: &[Holder],
    ) -> Result<(), Error> {
        let group = &metadata.groups[&range];
        let is_silent = |node: u64| !metadata.answers(node);
        let voters =
            self.ask_replicas(group, is_silent).await.into_iter().flatten().filter(|(_, it)| it.votes);
        let leaders = states.iter().filter_map(|(_, it)| it.leader).filter(|node| is_silent(*node));
        if let Some(node) = voters.map(|(node, _)| node).chain(leaders).next() {
            return Err(Error::Unavailable(format!(
                "node {node} runs a replica of {range}, but does not answer the coordinator; reconnect or stop it"
            )));
        }
        match (remedy, group.replicas.keys().find(|node| metadata.stays(**node) && is_silent(**node))) {
            (Remedy::Skip(index), Some(node)) => Err(Error::Rejected(format!(
                "node {node} may have acknowledged entry {index}; restart it, drain it or wait for `dead_after`"
            ))),
            _ => Ok(()),
        }
    }

    async fn ask_replicas(&self, group: &Group, chosen: impl Fn(u64) -> bool) -> Vec<Result<Holder, Error>> {
        let ask = async |node: u64| {
            let state = self.nodes.peers.call::<ReplicaState>(node.into(), &Request::Replica(group.id)).await;
            state.map(|state| (node, state)).map_err(|error| Error::Unavailable(error.to_string()))
        };
        let nodes = Vec::from_iter(group.replicas.keys().copied().filter(|node| chosen(*node)));
        join_all(nodes.into_iter().map(ask)).await
    }

    /// Whether a group serves, or will without help.
    async fn can_serve(
        &self,
        metadata: &Metadata,
        group: &Group,
        states: &[Holder],
        is_stuck: bool,
    ) -> Result<bool, Error> {
        let size = group.replicas.len();
        // A lone replica that does not lead has the voters of a former group. A stuck change of members may
        // need more votes too.
        let has_other_voters = size == 1 || (is_stuck && size > metadata.replicas);
        if 2 * states.iter().filter(|(_, it)| it.votes).count() > size && !has_other_voters {
            return Ok(true);
        } else if group.bootstrapper.is_some() {
            return Ok(metadata
                .initial_voters(group.replicas.keys().copied())
                .iter()
                .all(|it| metadata.answers(*it)));
        }
        let Some((leader, _)) = states.iter().find(|(node, it)| it.leader == Some(*node)) else {
            return Ok(false);
        };
        // An idle leader notices that it has no majority only at a call.
        self.read_through(*leader, group).await.map(|()| true)
    }

    /// Whether a linearizable read of the range succeeds on one of its nodes.
    pub(super) async fn has_leader(&self, metadata: &Metadata, range: PartitionId) -> bool {
        self.nodes.learn(&metadata.directory());
        let group = &metadata.groups[&range];
        let nodes = Vec::from_iter(group.replicas.keys().copied().filter(|node| metadata.answers(*node)));
        join_all(nodes.into_iter().map(|node| self.read_through(node, group))).await.iter().any(Result::is_ok)
    }

    async fn read_through(&self, node: u64, group: &Group) -> Result<(), Error> {
        let read = Request::Act(group.id, Action::Salvage { start: Bytes::new(), offset: 0, bytes_max: 0 });
        let answer = self.nodes.peers.call::<Acted>(node.into(), &read).await;
        answer.map(drop).map_err(|error| Error::Unavailable(error.to_string()))
    }
}

/// The copies of the latest group that has any. The terms of two groups cannot be compared.
fn latest_copies(metadata: &Metadata, range: PartitionId, states: &[Holder]) -> Vec<Holder> {
    let group = |(node, it): &Holder| {
        let has_joined = it.votes || it.has_panicked || !metadata.recoveries.is_excused(range, *node);
        let spare = metadata.recoveries.group_of_spare(range, *node);
        if it.is_spare { spare } else { has_joined.then_some(metadata.groups[&range].id) }
    };
    let copies = states.iter().filter(|(_, it)| it.last.1 > 0 || it.has_panicked);
    let latest = copies.clone().map(group).max();
    copies.filter(|copy| Some(group(copy)) == latest).cloned().collect()
}

/// The latest copy that may run. A command is skipped only after each copy that has it has panicked, since it
/// may have been acknowledged.
fn choose_copy(range: PartitionId, copies: &[Holder], skip: Option<u64>) -> Result<Source, String> {
    if let Some((index, (node, _))) = skip.zip(copies.iter().find(|(_, it)| Some(it.applied) >= skip)) {
        return Err(format!("node {node} has applied entry {index}; recover the range instead"));
    }
    let stopped = copies.iter().filter(|(_, it)| it.has_panicked);
    let is_past = |copy: &ReplicaState, stop: &ReplicaState| {
        stop.poison.is_some_and(|index| copy.applied >= index)
            || copy.last >= (stop.last.0, stop.poison.unwrap_or(stop.last.1))
    };
    let best = |is_able: &dyn Fn(&ReplicaState) -> bool| {
        copies.iter().filter(|(_, it)| is_able(it)).max_by_key(|(_, it)| (!it.is_quarantined, it.last))
    };
    let running = best(&|it| !it.has_panicked && stopped.clone().all(|(_, stop)| is_past(it, stop)));
    let furthest = stopped.clone().max_by_key(|(_, it)| it.poison);
    let skipping = best(&|it| skip.is_some() && it.poison == skip)
        .filter(|_| furthest.is_some_and(|(_, it)| it.poison == skip));
    let source =
        |(node, copy): &Holder, skip| Ok(Source::Copy { node: *node, is_spare: copy.is_spare, skip });
    match (running, skipping, furthest, skip) {
        (Some(copy), Some(_), ..) | (Some(copy), _, _, None) => source(copy, None),
        (None, Some(copy), ..) => source(copy, skip),
        (_, _, Some((node, ReplicaState { poison, .. })), _) => Err(format!(
            "the replica of {range} on node {node} has panicked; fix the program{}",
            poison.map(|index| format!(", or skip entry {index}")).unwrap_or_default()
        )),
        (.., Some(index)) => Err(format!("no replica of {range} has stopped at entry {index}")),
        _ => Err(no_copy(range)),
    }
}
