//! A node's limiters by name, their members and their published status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::{Checkable, InvalidConfig, NodeId};
use quorate_driver::handle::Publisher;
use tokio::sync::mpsc;
use xxhash_rust::xxh3::xxh3_64;

use super::members::Members;
use super::owner::Finding;
use super::shared::{Call, Limiter};
use super::{Config, Event, Problem, Status};

/// Its lock is taken before a limiter's, and never after.
pub(super) struct Registry(Mutex<Contents>);

struct Contents {
    members: Arc<Members>,
    /// By the hashes of their names.
    limiters: BTreeMap<u64, Arc<Limiter>>,
    calls: mpsc::UnboundedSender<Call>,
    /// `None` after the stop, which ends the readers' streams.
    publisher: Option<Publisher<Status, Event>>,
}

impl Registry {
    pub(super) fn new(
        members: Members,
        publisher: Publisher<Status, Event>,
        calls: mpsc::UnboundedSender<Call>,
    ) -> Self {
        let members = Arc::new(members);
        Self(Mutex::new(Contents { members, limiters: BTreeMap::new(), calls, publisher: Some(publisher) }))
    }

    pub(super) fn find(&self, id: u64) -> Option<Arc<Limiter>> {
        self.lock().limiters.get(&id).cloned()
    }

    pub(super) fn limiters(&self) -> Vec<Arc<Limiter>> {
        self.lock().limiters.values().cloned().collect()
    }

    pub(super) fn find_or_add(&self, name: &str, config: Config) -> Result<Arc<Limiter>, InvalidConfig> {
        config.check()?;
        let id = xxh3_64(name.as_bytes());
        let mut contents = self.lock();
        if let Some(limiter) = contents.limiters.get(&id) {
            let is_same = limiter.name == name && limiter.config == config;
            InvalidConfig::require(is_same, "name", name, "one that no limiter with another config has")?;
            return Ok(Arc::clone(limiter));
        }
        let limiter = Limiter::start(name, id, config, Arc::clone(&contents.members), contents.calls.clone());
        if contents.publisher.is_none() {
            limiter.change(|state, _| state.stop());
        }
        contents.limiters.insert(id, Arc::clone(&limiter));
        Ok(limiter)
    }

    pub(super) fn set_members(
        &self,
        nodes: BTreeSet<NodeId>,
        spares: BTreeSet<NodeId>,
    ) -> Result<(), InvalidConfig> {
        let mut contents = self.lock();
        let local = contents.members.local();
        let has_same_peers =
            nodes.iter().copied().filter(|node| *node != local).eq(contents.members.others());
        let is_listed = !nodes.is_empty();
        if has_same_peers && is_listed == contents.members.is_listed() && spares == *contents.members.spares()
        {
            return Ok(());
        }
        let members = Arc::new(Members::new(local, nodes)?.with_spares(spares));
        for limiter in contents.limiters.values() {
            limiter.change(|state, now| state.set_members(now, Arc::clone(&members)));
        }
        if let Some(publisher) = &contents.publisher {
            publisher.update_status(|status| {
                status.members = members.to_vec();
                status.problems.retain(|problem| {
                    let is_member = members.nodes().contains(&problem.owner);
                    if !is_member {
                        publisher.emit(Event::Ended(problem.clone()));
                    }
                    is_member
                });
                true
            });
        }
        contents.members = members;
        Ok(())
    }

    /// Publishes what a request has found out about an owner, if that is news.
    pub(super) fn report(&self, limiter: &str, owner: NodeId, finding: Finding) {
        let cause = match finding {
            Finding::Nothing => return,
            Finding::Serves => None,
            Finding::Problem(cause) => Some(cause),
        };
        let contents = self.lock();
        let Some(publisher) = &contents.publisher else { return };
        if !contents.members.nodes().contains(&owner) {
            return;
        }
        let mut event = None;
        publisher.update_status(|status| {
            let known = status.problems.iter().position(|it| it.owner == owner && it.limiter == limiter);
            if known.map(|index| &status.problems[index].cause) == cause.as_ref() {
                return false;
            }
            if let Some(index) = known {
                event = Some(Event::Ended(status.problems.remove(index)));
            }
            if let Some(cause) = cause {
                let problem = Problem { limiter: limiter.to_owned(), owner, cause };
                status.problems.push(problem.clone());
                event = Some(Event::Began(problem));
            }
            true
        });
        let Some(event) = event else { return };
        match &event {
            Event::Began(Problem { cause, .. }) => {
                let is_skipped = cause.is_fallback();
                tracing::warn!(limiter, %owner, %cause, is_skipped, "a rate limit is not exact");
            }
            Event::Ended(_) => tracing::info!(limiter, %owner, "a rate limit's owner works again"),
        }
        publisher.emit(event);
    }

    pub(super) fn stop(&self) {
        let mut contents = self.lock();
        contents.publisher = None;
        for limiter in contents.limiters.values() {
            limiter.change(|state, _| state.stop());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
