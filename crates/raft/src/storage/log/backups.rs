//! Backups of the snapshots from which fields were dropped, named `raft-dropped-GROUP-INDEX+FIELD+FIELD.backup`.

use std::io;

use quorate_wal::{Disk, File, Open};

use crate::types::entry::Index;

/// Beyond the limit for the same fields it replaces the newest backup, because only the oldest may have the data.
pub(super) fn keep(
    disk: &impl Disk,
    group: u64,
    index: Index,
    fields: &[String],
    backup: &[u8],
) -> io::Result<String> {
    let portable = |c: char| if c.is_ascii_alphanumeric() || "-.".contains(c) { c } else { '_' };
    let labels =
        fields.iter().take(FIELDS_MAX).map(|field| field.chars().take(FIELD_CHARS_MAX).map(portable));
    let label = String::from_iter(labels.flat_map(|field| std::iter::once('+').chain(field)));
    let name = |index| format!("{PREFIX}{group}-{index}{label}.backup");
    let kept = Vec::from_iter(list(disk, group)?.into_iter().filter(|it| it.1 == label).map(|it| it.0));
    if !kept.contains(&index) {
        let temporary = format!("{PREFIX}{group}-partial");
        let file = disk.open(&temporary, Open::Empty)?;
        file.write_at(backup, 0).and_then(|()| file.sync())?;
        drop(file);
        disk.rename(&temporary, &name(index))?;
        if let Some(newest) = kept.iter().max().filter(|_| kept.len() >= BACKUPS_MAX) {
            disk.remove(&name(*newest))?;
        }
    }
    disk.sync_directory().map(|()| name(index))
}

pub(super) fn fields(disk: &impl Disk, group: u64) -> io::Result<Vec<String>> {
    Ok(list(disk, group)?.iter().flat_map(|(_, label)| label.split('+').skip(1)).map(str::to_owned).collect())
}

/// The index and the rest of the name of each backup.
fn list(disk: &impl Disk, group: u64) -> io::Result<Vec<(Index, String)>> {
    let prefix = format!("{PREFIX}{group}-");
    let parse = |name: &String| {
        let stem = name.strip_prefix(&prefix)?.strip_suffix(".backup")?;
        let (index, label) = stem.split_at(stem.find('+').unwrap_or(stem.len()));
        Some((index.parse().ok()?, label.to_owned()))
    };
    Ok(disk.list()?.iter().filter_map(parse).collect())
}

const PREFIX: &str = "raft-dropped-";
const BACKUPS_MAX: usize = 4;
// Together they keep a name below 255 bytes.
const FIELDS_MAX: usize = 5;
const FIELD_CHARS_MAX: usize = 36;
