//! Backs services up into a folder, and lists them in that folder's manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::SystemTime;

use quorate_core::internal::fs::{create_directory_durably, rename_durably};
use quorate_operator::layout::BACKUP_FILE;
use quorate_operator::manifest::{Manifest, ManifestEntry};
use quorate_operator::protocol::{Description, Request};
use quorate_transport::Transport;

use super::error::BoxError;
use super::kind::Kind;
use super::node::blocking;
use super::operator::UNSTARTED;
use super::registry::{MaybeStarted, Registry};
use super::service::History;
use super::{Error, peers};

/// A backup of all services.
pub(super) struct FolderBackup<'a> {
    pub(super) folder: &'a Path,
    pub(super) began: SystemTime,
    pub(super) sequence: Option<u64>,
    pub(super) history: History,
}

impl FolderBackup<'_> {
    /// Saves each service that can be read, and returns the first failure. The manifest calls the backup
    /// partial until all services are saved.
    pub(super) async fn write(&self, services: Vec<(String, MaybeStarted)>) -> Result<(), Error> {
        let time = humantime::format_rfc3339_seconds(self.began.max(SystemTime::UNIX_EPOCH)).to_string();
        let mut manifest =
            Manifest::unfinished(time, self.sequence, services.iter().map(|(name, _)| name.clone()));
        self.store(&manifest, begin).await?;
        let mut result = Ok(());
        for ((name, service), entry) in services.into_iter().zip(&mut manifest.services) {
            match self.save(&name, service).await {
                Ok(bytes) => *entry = ManifestEntry { name, bytes, error: None },
                Err(error) => {
                    entry.error = Some(error.to_string());
                    result = result.and(Err(Error::task("back up", &name, error)));
                }
            }
        }
        result.and(self.store(&manifest, write).await)
    }

    /// Returns the size of the service's file.
    async fn save(&self, name: &str, service: MaybeStarted) -> Result<u64, BoxError> {
        let file = self.folder.join(format!("{name}{BACKUP_FILE}"));
        service?.back_up(&file, self.history).await?;
        Ok(blocking(move || fs::metadata(file)).await??.len())
    }

    async fn store(
        &self,
        manifest: &Manifest,
        write: fn(&Manifest, &Path) -> io::Result<()>,
    ) -> Result<(), Error> {
        let first = &manifest.services.first().expect("a node without a service makes no backup").name;
        let manifest = manifest.clone();
        let folder = self.folder.to_owned();
        blocking(move || write(&manifest, &folder)).await?.map_err(|error| {
            Error::task("back up", first, format!("cannot write to {}: {error}", self.folder.display()))
        })
    }
}

/// The services that a complete backup has: the required ones, and those whose data this node or another one
/// stores although this node's program has not started them.
pub(super) async fn services(
    registry: &Registry,
    transport: &dyn Transport,
) -> Result<Vec<(String, MaybeStarted)>, Error> {
    let mut members = BTreeSet::new();
    for service in registry.services() {
        // A service that cannot list its members cannot be saved either.
        members.extend(service.members().await.unwrap_or_default());
    }
    let descriptions = peers::ask::<Description>(transport, members, &Request::Describe).await;
    let mut elsewhere = Vec::from_iter(descriptions.into_iter().flat_map(|description| description.services));
    elsewhere
        .retain(|service| service.is_required && !registry.knows(&service.name, Kind::named(&service.kind)));
    let mut services =
        BTreeMap::from_iter(elsewhere.into_iter().map(|service| (service.name, Err(ELSEWHERE))));
    // In this order, a service that starts meanwhile is in one of the two lists.
    services.extend(registry.unstarted().into_keys().map(|name| (name, Err(UNSTARTED))));
    services.extend(registry.each_service()?);
    Ok(services.into_iter().collect())
}

/// Reads a folder's manifest. An older backup, or a folder that an operator has put together, has none.
pub(super) fn read(folder: &Path) -> io::Result<Option<Manifest>> {
    let bytes = match fs::read(folder.join(Manifest::FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes?,
    };
    let manifest: Manifest = serde_json::from_slice(&bytes)?;
    if manifest.version > Manifest::VERSION {
        return Err(io::Error::other("this release does not know the manifest's format"));
    }
    Ok(Some(manifest))
}

/// Writes the first manifest, unless that would replace the manifest of another backup's files.
fn begin(manifest: &Manifest, folder: &Path) -> io::Result<()> {
    create_directory_durably(folder)?;
    for entry in folder.read_dir()? {
        if entry?.path().extension().is_some_and(|extension| extension == "backup") {
            return Err(io::Error::other("a backup exists there; name a new folder"));
        }
    }
    write(manifest, folder)
}

fn write(manifest: &Manifest, folder: &Path) -> io::Result<()> {
    let path = folder.join(Manifest::FILE);
    let partial = path.with_extension("partial");
    let mut file = File::create(&partial)?;
    file.write_all(&serde_json::to_vec_pretty(manifest)?)?;
    file.sync_all()?;
    drop(file);
    rename_durably(&partial, &path)
}

const ELSEWHERE: &str = "another node has this service, but this node has not started it; if the program no longer has \
                         the service, list it in `removing` or delete its data";
