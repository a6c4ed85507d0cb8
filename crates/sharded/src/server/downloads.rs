//! The copies of ranges that clients download for a backup.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_partition::{BoxError, Redirect};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Shared;
use crate::protocol::{Acted, Served, Target};
use crate::state::range::{Page, Part};
use crate::types::blocking::{blocking, lock};
use crate::types::codec::encode;

/// By a random ID, which no other process incarnation has.
#[derive(Default)]
pub(super) struct Downloads(BTreeMap<u64, Download>);

struct Download {
    part: watch::Receiver<Option<Result<Part, Failure>>>,
    used: Instant,
}

#[derive(Clone)]
enum Failure {
    Passing(String),
    Lasting(String),
}

impl Downloads {
    /// Frees those whose clients are gone.
    pub(super) fn expire(&mut self, after: Duration) {
        self.0.retain(|_, download| download.used.elapsed() < after || download.part.borrow().is_none());
    }
}

impl Shared {
    /// Answers before the copy is made, which may take longer than a call.
    pub(super) async fn start_download(&self, target: Target, key: Bytes) -> Served {
        let node = match self.admit(target, &key).await {
            Ok(node) => node,
            Err(redirect) => return Served::Redirect(redirect),
        };
        let asked = key.clone();
        match node.read(move |range| range.serves(&asked)).await {
            Ok(true) => {}
            Ok(false) => return self.elsewhere(&key),
            Err(_) => return Served::Redirect(Redirect::Unavailable),
        }
        let id = lock(&self.rng).next_u64();
        let (sender, part) = watch::channel(None);
        let mut downloads = lock(&self.downloads);
        if downloads.0.len() >= DOWNLOADS_MAX {
            return Served::Redirect(Redirect::NotLeader(None));
        }
        downloads.0.insert(id, Download { part, used: Instant::now() });
        let is_inline = self.config.simulation_seed.is_some();
        let starting_at = self.shard_type.part_starting_at;
        tokio::spawn(async move {
            let asked = key.clone();
            let part = match node.read(move |range| range.part(&asked)).await {
                Ok(Some(part)) => {
                    blocking(is_inline, move || starting_at(part?, key)).await.map_err(Failure::Lasting)
                }
                Ok(None) => Err(Failure::Passing("the range has split or merged".to_owned())),
                Err(error) => Err(Failure::Passing(error.to_string())),
            };
            sender.send_replace(Some(part));
        });
        Served::Done { clock: 0, result: encode(&(self.id, id)) }
    }

    pub(super) async fn download(&self, id: u64, offset: usize, bytes_max: usize) -> Result<Acted, BoxError> {
        let mut part = {
            let mut downloads = lock(&self.downloads);
            let download = downloads.0.get_mut(&id).ok_or("the download has ended")?;
            download.used = Instant::now();
            download.part.clone()
        };
        let Ok(ready) = timeout(self.config.interval / 4, part.wait_for(Option::is_some)).await else {
            return Ok(Acted::Pending);
        };
        let result = match ready.ok().and_then(|part| part.clone()) {
            Some(Ok(Part { keys, application_version, contents })) => {
                let bytes_max = bytes_max.min(self.peers.payload_bytes_max() / 2);
                Ok(Acted::Copied(
                    Page::of(&contents, id, Some(application_version), offset, bytes_max),
                    keys.end,
                ))
            }
            Some(Err(Failure::Lasting(cause))) => Ok(Acted::Refused(cause)),
            Some(Err(Failure::Passing(cause))) => Err(cause.into()),
            None => Err("the server is stopping".into()),
        };
        if !matches!(&result, Ok(Acted::Copied(page, _)) if !page.is_last) {
            lock(&self.downloads).0.remove(&id);
        }
        result
    }
}

/// Each holds a range in memory.
const DOWNLOADS_MAX: usize = 4;
