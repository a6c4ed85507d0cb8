//! A redb file with a journal, which serves a node's reads in place of the model of its disk.

use std::fs;
use std::path::PathBuf;

use quorate_sim::Violation;
use quorate_storage::{Key, KeyspaceId, Redb, RedbOptions, Storage, Write};
use tempfile::TempDir;

use crate::cluster::Disk as Contents;

#[derive(Debug)]
pub(crate) struct JournaledFile {
    pub(crate) storage: Redb,
    path: PathBuf,
    _directory: TempDir,
}

impl JournaledFile {
    /// A file for a disk that the operator has mounted.
    pub(crate) fn with(contents: &Contents) -> Self {
        let mut file = Self::open(None);
        let mut batch = Vec::new();
        for (key, record) in &contents.records {
            batch.push(Write::Record { key: key.clone(), record: Some(record.clone()) });
        }
        for (name, value) in &contents.states {
            batch.push(Write::State { name: *name, value: value.clone() });
        }
        file.storage.write(&batch).and_then(|()| file.storage.sync()).expect("the file is writable");
        file
    }

    /// Opens what a crash leaves, which is a copy of the open file. It must hold what was `synced`.
    pub(crate) fn crash(self, synced: &Contents, keyspace: KeyspaceId) -> Result<Self, Violation> {
        let file = Self::open(Some(&self));
        let states = file.storage.recover().expect("the file is readable").states;
        let records = file.storage.scan(keyspace, &[], usize::MAX).expect("the file is readable").records;
        let found = Contents {
            records: records.into_iter().map(|(key, record)| (Key::new(keyspace, key), record)).collect(),
            states: states.into_iter().collect(),
        };
        if found != *synced {
            return Err(Violation::new("a journal keeps what was synced", format!("{found:?}\n{synced:?}")));
        }
        Ok(file)
    }

    fn open(original: Option<&Self>) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("records.redb");
        if let Some(original) = original {
            fs::copy(&original.path, &path).expect("the file is readable");
        }
        let storage = Redb::open_with(&path, RedbOptions::default().journal(true)).expect("the file opens");
        Self { storage, path, _directory: directory }
    }
}
