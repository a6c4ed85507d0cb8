//! Pipelines by name.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use thiserror::Error;

use super::Pipeline;

/// A bounded map of named pipelines, for building and reconfiguring them in one place.
///
/// ```
/// use quorate_resilience::clock::SystemClock;
/// use quorate_resilience::pipeline::Registry;
/// use quorate_resilience::{Pipeline, Stages};
/// use std::time::Duration;
///
/// let registry = Registry::new(100);
/// let stages = Stages::new().timeout(Duration::from_secs(1));
/// registry
///     .insert(Pipeline::new("users", SystemClock, stages).expect("valid stages"))
///     .expect("there is room");
/// let users = registry.get("users").expect("it was put there");
/// assert_eq!(users.stages(), ["timeout"]);
/// ```
pub struct Registry<C> {
    most: usize,
    pipelines: RwLock<BTreeMap<Box<str>, Arc<Pipeline<C>>>>,
}

/// A pipeline could not be added to a [`Registry`]. The registry is unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum RegistryError {
    /// The name is in use. Use [`Pipeline::reconfigure`], or remove the existing pipeline first.
    #[error("pipeline not registered: the name is in use; reconfigure or remove the existing pipeline")]
    NameTaken,
    /// The registry is at capacity.
    #[error("pipeline not registered: the registry is full; remove a pipeline or use a larger capacity")]
    Full,
}

impl<C> Registry<C> {
    /// Creates an empty registry for up to `most` pipelines.
    pub fn new(most: usize) -> Self {
        Self { most, pipelines: RwLock::default() }
    }

    /// Adds a pipeline under its name and returns a shared handle.
    ///
    /// # Errors
    ///
    /// [`RegistryError`] if the name is in use or the registry is full.
    pub fn insert(&self, pipeline: Pipeline<C>) -> Result<Arc<Pipeline<C>>, RegistryError> {
        let mut pipelines = self.pipelines.write().unwrap_or_else(PoisonError::into_inner);
        if pipelines.contains_key(&pipeline.name) {
            return Err(RegistryError::NameTaken);
        }
        if pipelines.len() >= self.most {
            return Err(RegistryError::Full);
        }
        let pipeline = Arc::new(pipeline);
        pipelines.insert(pipeline.name.clone(), pipeline.clone());
        Ok(pipeline)
    }

    /// Looks up a pipeline. This takes a read lock, so keep the handle between calls.
    pub fn get(&self, name: &str) -> Option<Arc<Pipeline<C>>> {
        self.pipelines.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    /// Removes a pipeline. Existing handles keep working.
    pub fn remove(&self, name: &str) -> Option<Arc<Pipeline<C>>> {
        self.pipelines.write().unwrap_or_else(PoisonError::into_inner).remove(name)
    }

    /// Returns the names in sorted order.
    pub fn names(&self) -> Vec<Box<str>> {
        self.pipelines.read().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect()
    }
}

impl<C> fmt::Debug for Registry<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Registry({})", self.names().join(", "))
    }
}
