//! Creates private files and directories, and makes the names of files durable. A sync of a file covers its contents,
//! but not its entry in the directory.

#[cfg(feature = "fs")]
mod new_file;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
use std::path::Path;

#[cfg(feature = "fs")]
pub use self::new_file::NewFile;

/// Syncs the directory that holds a file, unless it cannot be read or its file system has no such operation.
///
/// # Errors
///
/// The file does not exist, or the sync fails.
pub fn sync_name(path: &Path) -> io::Result<()> {
    let path = path.canonicalize()?;
    match sync_directory(path.parent().unwrap_or(&path)) {
        Err(error) if error.kind() == PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Options for a directory of users' data. On Unix, only its owner can list or enter a new one.
pub fn private_directory() -> DirBuilder {
    #[cfg_attr(not(unix), expect(unused_mut))]
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder
}

/// Creates a [private directory](private_directory) and its missing parents, and syncs the parent of each
/// directory that it creates.
///
/// # Errors
///
/// Those of a creation or of [`sync_name`].
pub fn create_directory_durably(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|directory| !directory.is_dir()).count();
    private_directory().recursive(true).create(&path)?;
    path.ancestors().take(missing).try_for_each(sync_name)
}

/// Renames a file or directory within its directory. On Unix, it then syncs that directory, so that the new
/// name survives a power loss. The caller syncs the contents first.
///
/// # Errors
///
/// Those of the rename or the sync. After a failed sync, a crash may leave either name.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    // Unlike `parent`, this names a directory even if `to` is a bare file name.
    if cfg!(unix) { sync_directory(&to.with_file_name(".")) } else { Ok(()) }
}

/// Makes the entries of a directory durable.
///
/// # Errors
///
/// The directory cannot be opened or synced. A file system that has no such operation, as on some network
/// shares, is not an error.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    let mut options = File::options();
    // A directory opens only with `FILE_FLAG_BACKUP_SEMANTICS`, and a sync needs `FILE_ADD_SUBDIRECTORY`.
    #[cfg(windows)]
    {
        use std::os::windows::fs::OpenOptionsExt;
        options.custom_flags(0x0200_0000).access_mode(4);
    }
    match options.read(true).open(path).and_then(|directory| directory.sync_all()) {
        Err(error) if cfg!(unix) && matches!(error.kind(), InvalidInput | Unsupported) => Ok(()),
        Err(error) if cfg!(windows) && error.raw_os_error() == Some(ERROR_INVALID_FUNCTION) => Ok(()),
        synced => synced,
    }
}

const ERROR_INVALID_FUNCTION: i32 = 1;
