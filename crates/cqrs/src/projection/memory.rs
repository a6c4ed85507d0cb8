//! A read model in memory.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use async_trait::async_trait;

use super::Projection;
use crate::{Aggregate, Checkpoint, Commit, Error};

/// A read model in memory, which is built from the first event on each start. Clones share the state.
///
/// See the [crate's example](crate).
pub struct MemoryView<S> {
    view: Arc<RwLock<(S, Checkpoint)>>,
    handlers: Vec<Handler<S>>,
}

/// Decodes a commit and returns the change to make, so that a decoding error leaves the state untouched.
type Handler<S> = Arc<dyn for<'a> Fn(&'a Commit) -> Result<Change<'a, S>, Error> + Send + Sync>;
type Change<'a, S> = Box<dyn FnOnce(&mut S) + 'a>;

impl<S: Default + Send + Sync + 'static> MemoryView<S> {
    /// A view with the default state and no handlers.
    pub fn new() -> Self {
        Self { view: Arc::default(), handlers: Vec::new() }
    }

    /// Adds a handler for the events of one kind of aggregate. Events without a handler are skipped.
    #[must_use]
    pub fn on<A: Aggregate>(
        mut self,
        handler: impl Fn(&mut S, &Commit, A::Event) + Send + Sync + 'static,
    ) -> Self {
        let handler = Arc::new(handler);
        self.handlers.push(Arc::new(move |commit| {
            let events = commit.events_of::<A>()?;
            let handler = handler.clone();
            Ok(Box::new(move |state| events.into_iter().for_each(|event| handler(state, commit, event))))
        }));
        self
    }

    /// Adds a handler that forgets an [erased](crate::EventStore::erase) aggregate of one kind.
    #[must_use]
    pub fn on_erasure<A: Aggregate>(
        mut self,
        handler: impl Fn(&mut S, &Commit) + Send + Sync + 'static,
    ) -> Self {
        let handler = Arc::new(handler);
        self.handlers.push(Arc::new(move |commit| {
            let handler = commit.is_erasure_of::<A>().then(|| handler.clone());
            Ok(Box::new(move |state| handler.into_iter().for_each(|handler| handler(state, commit))))
        }));
        self
    }

    /// Runs a query. It sees whole commits only, and holds up the projector while it runs.
    pub fn read<T>(&self, query: impl FnOnce(&S) -> T) -> T {
        query(&self.view.read().unwrap_or_else(PoisonError::into_inner).0)
    }
}

#[async_trait]
impl<S: Default + Send + Sync + 'static> Projection for MemoryView<S> {
    async fn checkpoint(&mut self) -> Result<Checkpoint, Error> {
        if self.view.is_poisoned() {
            // A handler panicked in the middle of a commit.
            self.reset().await?;
        }
        Ok(self.view.read().unwrap_or_else(PoisonError::into_inner).1)
    }

    async fn apply(&mut self, mut after: Checkpoint, commits: &[Commit]) -> Result<(), Error> {
        for commit in commits {
            let changes =
                self.handlers.iter().map(|handler| handler(commit)).collect::<Result<Vec<_>, _>>()?;
            let (state, checkpoint) = &mut *self.view.write().unwrap_or_else(PoisonError::into_inner);
            if *checkpoint != after {
                break;
            }
            changes.into_iter().for_each(|change| change(state));
            after = commit.checkpoint();
            *checkpoint = after;
        }
        Ok(())
    }

    async fn reset(&mut self) -> Result<(), Error> {
        *self.view.write().unwrap_or_else(PoisonError::into_inner) = Default::default();
        self.view.clear_poison();
        Ok(())
    }
}

impl<S: Default + Send + Sync + 'static> Default for MemoryView<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S> Clone for MemoryView<S> {
    fn clone(&self) -> Self {
        Self { view: self.view.clone(), handlers: self.handlers.clone() }
    }
}

impl<S> fmt::Debug for MemoryView<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryView").finish_non_exhaustive()
    }
}
