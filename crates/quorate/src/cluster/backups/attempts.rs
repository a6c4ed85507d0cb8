//! The backups of the current run. A run is repeated if its node fails before it has recorded the run, and all its backups count as one.
//!
//! A name is stored after its backup's files are written. A restored cluster therefore does not find the name of the backup that it was
//! restored from, and keeps that backup although it repeats the run.

use quorate_kv::lock::job::Run;
use quorate_kv::{Error, Kv, Op, Txn};

use crate::cluster::error::BoxError;

pub(super) struct Attempts {
    /// Oldest first.
    names: Vec<String>,
}

impl Attempts {
    pub(super) async fn load(store: &Kv, run: &Run) -> Result<Self, Error> {
        let stored = store.get(KEY).await?.map(|entry| entry.value).unwrap_or_default();
        let text = String::from_utf8_lossy(&stored);
        let names = text.strip_prefix(&format!("{} ", run.number())).unwrap_or_default();
        Ok(Self { names: names.split_whitespace().map(str::to_owned).collect() })
    }

    /// Oldest first.
    pub(super) fn names(&self) -> Vec<String> {
        self.names.clone()
    }

    /// Records a backup that is about to count. It fails on a node that has lost the job, so that this node deletes nothing.
    pub(super) async fn add(&mut self, store: &Kv, run: &Run, name: &str) -> Result<(), BoxError> {
        self.names.push(name.to_owned());
        self.names.drain(..self.names.len().saturating_sub(NAMES_MAX));
        let put = Op::put(KEY, format!("{} {}", run.number(), self.names.join(" ")));
        match store.txn(Txn::new().when(run.is_held()).then(put)).await {
            Ok(result) if !result.succeeded => Err("the job has passed to another node".into()),
            // A store that cannot exempt this key lets no other node take the job's lock either.
            Ok(_) | Err(Error::Full { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// The run's number and the names of its backups, separated by spaces.
const KEY: &str = "quorate/backups/attempts";
/// Each attempt deletes the earlier ones in its directory, so only the latest names matter.
const NAMES_MAX: usize = 32;
