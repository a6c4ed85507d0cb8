//! The names that the attempts of the current run have given their backups.
//!
//! A run is repeated if its node fails before it has recorded the run. A restore repeats the run that wrote
//! its backup. A name is stored before its backup is written, so in both cases the repeat can find the run's
//! backup.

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

    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    /// Records a backup that is about to be written. It fails on a node that has lost the job.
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
/// An attempt that has completed its backup is followed only by those of nodes with another directory, so
/// only the latest names matter.
const NAMES_MAX: usize = 32;
