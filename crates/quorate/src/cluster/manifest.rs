//! Backs services up into a folder, and lists them in that folder's manifest.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::SystemTime;

use quorate_core::internal::fs::rename_durably;
use quorate_raft::client::operator::manifest::{Manifest, ManifestEntry};

use super::Error;
use super::error::BoxError;
use super::node::blocking;
use super::service::{History, Service};

pub(super) struct ManifestWriter(Manifest);

impl ManifestWriter {
    pub(super) fn new(began: SystemTime) -> Self {
        let time = humantime::format_rfc3339_seconds(began.max(SystemTime::UNIX_EPOCH)).to_string();
        Self(Manifest { version: Manifest::VERSION, time, services: Vec::new() })
    }

    /// Writes one service's file, and adds it to the list.
    pub(super) async fn back_up(
        &mut self,
        name: &str,
        service: &dyn Service,
        file: &Path,
        history: History,
    ) -> Result<(), Error> {
        let steps = async {
            service.back_up(file, history).await?;
            let file = file.to_owned();
            let bytes = blocking(move || fs::metadata(file)).await??.len();
            Ok::<_, BoxError>(ManifestEntry { name: name.to_owned(), bytes })
        };
        let entry = steps.await.map_err(|error| Error::task("back up", name, error))?;
        self.0.services.push(entry);
        Ok(())
    }

    pub(super) async fn write(self, folder: &Path) -> Result<(), Error> {
        let last = self.0.services.last().expect("a node without a service makes no backup").name.clone();
        let path = folder.join(Manifest::FILE);
        blocking(move || write(&self.0, &path)).await?.map_err(|error| {
            Error::task("back up", &last, format!("cannot list its file in {}: {error}", Manifest::FILE))
        })
    }
}

fn write(manifest: &Manifest, path: &Path) -> io::Result<()> {
    let partial = path.with_extension("partial");
    let mut file = File::create(&partial)?;
    file.write_all(&serde_json::to_vec_pretty(manifest)?)?;
    file.sync_all()?;
    drop(file);
    rename_durably(&partial, path)
}
