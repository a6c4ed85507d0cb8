//! The space on the volume that holds a directory.

use std::path::Path;

#[cfg_attr(not(unix), allow(dead_code))]
pub(super) struct Volume {
    #[cfg(all(feature = "metrics", unix))]
    pub(super) size_bytes: u64,
    /// What a process without privileges can still use.
    pub(super) available_bytes: u64,
}

impl Volume {
    /// `None` if the volume cannot be read. It blocks.
    #[cfg(unix)]
    pub(super) fn of(directory: &Path) -> Option<Self> {
        let volume = rustix::fs::statvfs(directory).ok()?;
        Some(Self {
            #[cfg(feature = "metrics")]
            size_bytes: volume.f_blocks.saturating_mul(volume.f_frsize),
            available_bytes: volume.f_bavail.saturating_mul(volume.f_frsize),
        })
    }

    #[cfg(not(unix))]
    pub(super) fn of(_: &Path) -> Option<Self> {
        None
    }
}
