//! Reads the file of a stopped member.

use std::path::Path;
use std::sync::mpsc::{self, Sender};
use std::{io, panic, thread};

use quorate_raft::state_machine::Checkpoint;
use redb::StorageBackend;

use super::blocks::{Blocks, TRUNCATED};
use super::files::{self, Format, Locked};
use super::layout::Redb;
use super::overlay::Overlay;
use crate::Usage;
use crate::store::compat::format_1::Format1;
use crate::store::damage::{Damage, invalid};
use crate::store::rows::META;
use crate::store::state::State;
use crate::store::tables::Tables;

/// What a store's file holds. The log may have later commands.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Summary {
    /// The version of the file's format.
    pub format: u8,
    /// `None` before the first write.
    pub checkpoint: Option<Checkpoint>,
    /// The revision, the size and the limits at the checkpoint.
    pub usage: Usage,
    /// The digest at the checkpoint. Format 1 has none.
    pub digest: Option<u64>,
}

/// Reads a store's file, also after a crash, and changes nothing. With `verify` it checks all pages and rows.
/// The pages of format 1 are always checked. `progress` gets the bytes read so far, up to the file's length.
///
/// # Errors
///
/// [`io::ErrorKind::WouldBlock`] if the file is in use. For damage, the error wraps a `StorageError` that
/// `is_corruption`.
pub fn examine(path: &Path, verify: bool, progress: &mut dyn FnMut(u64)) -> io::Result<Summary> {
    let file = Locked::read_only(path)?;
    let (sender, reads) = mpsc::channel();
    let length = file.len()?;
    let mut read = 0;
    // redb's backend cannot borrow `progress`.
    thread::scope(|scope| {
        let reader = thread::Builder::new().spawn_scoped(scope, || summarize(path, file, verify, sender))?;
        for bytes in reads {
            read += bytes as u64;
            progress(read.min(length));
        }
        reader.join().unwrap_or_else(|cause| panic::resume_unwind(cause))
    })
}

fn summarize(path: &Path, file: Locked, verify: bool, reads: Sender<usize>) -> io::Result<Summary> {
    let damage = Damage::of(path);
    let marker = files::marker_length(path)?;
    let (format, digest, checkpoint, meta) = match file.format(marker.is_some(), marker > Some(0), &damage)? {
        Format::Empty if marker.is_some() => return Err(damage.report(TRUNCATED)),
        Format::Empty => return Err(invalid("the file is empty")),
        Format::One => {
            let old = Format1::open(Overlay::new(file, Some(reads))?, &damage)?;
            let mut meta = None;
            for row in old.rows(if verify { &[] } else { META })? {
                let (key, value) = row?;
                if *key == *META {
                    meta = Some(value);
                }
            }
            (1, None, old.checkpoint.clone(), meta)
        }
        Format::Two => {
            let file = Redb::open_copy(Blocks::open(file, &damage)?, verify, Some(reads), &damage)?;
            if verify {
                file.verify()?;
            }
            let (digest, checkpoint) = file.head()?;
            (file.blocks.version(), Some(digest), checkpoint.map(Vec::from), file.view()?.get(META)?)
        }
    };
    let mut state = State::new(Tables::default());
    state.tables.set(META.into(), meta)?;
    state.load()?;
    let checkpoint = checkpoint.map(|stored| Checkpoint::from_bytes(&stored)).transpose()?;
    Ok(Summary { format, checkpoint, usage: state.usage, digest })
}
