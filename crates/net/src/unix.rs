//! Unix domain sockets.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use quorate_core::{Checkable, InvalidConfig, NodeId, Outcome};
use rustix::fs::{FlockOperation, OFlags, flock};
use socket2::{Domain, SockAddr, Socket, Type};
use thiserror::Error;
use tokio::net::{UnixListener, UnixStream};

use crate::address::{invalid, trim};
use crate::config::check;
use crate::stream::{Accepted, Acceptor, Connector, Stream};

/// Unix domain socket connections. Addresses are file system paths.
///
/// The permissions of the socket and its directory control access; by default only the owner can connect.
/// Node IDs are not authenticated.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_net::connection::{Unix, UnixConfig};
/// use quorate_net::{ClusterId, Endpoint, NodeId};
///
/// let dir = tempfile::tempdir()?;
/// let acceptor = Unix::bind(dir.path().join("node-1.sock"), UnixConfig::default())?;
/// let endpoint = Endpoint::builder(ClusterId::from_name("orders-prod")?, NodeId::new(1)).start(Unix, acceptor)?;
/// assert!(endpoint.local_addr().ends_with("node-1.sock"));
/// # Ok(()) }
/// ```
#[doc(alias = "UDS", alias = "IPC")]
#[derive(Clone, Copy, Default, Debug)]
pub struct Unix;

/// Settings of a listening Unix socket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct UnixConfig {
    /// The socket's permissions, 0 to `0o777`. Linux requires write permission to connect; some systems check
    /// only the directory. Default: `0o600`.
    pub mode: u32,
    /// The listen backlog, 1 to 65,535, which the system may cap. Further connections wait or fail. Default:
    /// 1,024.
    pub backlog: u16,
}

impl Default for UnixConfig {
    fn default() -> Self {
        Self { mode: 0o600, backlog: 1024 }
    }
}

/// An error from [`Unix::bind`]. The lock file may have been created and a stale socket removed.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum UnixError {
    /// A configuration field is out of range.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The path is empty.
    #[error("socket path is empty; pass the path of the socket file")]
    PathEmpty,
    /// The path exceeds the system limit: about 107 bytes on Linux, and 103 on macOS and the BSDs.
    #[error("socket path {} is too long ({} bytes); use at most 103", path.display(), path.as_os_str().len())]
    PathTooLong {
        /// The path.
        path: PathBuf,
    },
    /// The path is not UTF-8, which peer addresses must be.
    #[error("socket path {} is not valid UTF-8; choose another path", path.display())]
    PathNotText {
        /// The path.
        path: PathBuf,
    },
    /// Another listener is using the path.
    #[error("socket {} is in use; stop the other listener or choose another path", path.display())]
    InUse {
        /// The path.
        path: PathBuf,
    },
    /// The path exists and is not a socket. It was not modified.
    #[error("{} exists and is not a socket; move it or choose another path", path.display())]
    NotASocket {
        /// The path.
        path: PathBuf,
    },
    /// An I/O error, usually a missing or unwritable directory.
    #[error("cannot listen on {}: {source}; check that its directory exists and is writable", path.display())]
    Io {
        /// The path.
        path: PathBuf,
        /// The underlying error.
        r#source: io::Error,
    },
}

impl UnixError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(UnixError);

impl Checkable for UnixConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        check(&[
            ("mode", &format_args!("{:#o}", self.mode), "0 to 0o777", self.mode <= 0o777),
            ("backlog", &self.backlog, "1 to 65,535", self.backlog > 0),
        ])
    }
}

impl Unix {
    /// Listens on `path`, replacing a stale socket file.
    ///
    /// The acceptor holds a lock on `PATH.lock`, which the system releases if the process dies. Dropping the
    /// acceptor removes the socket. The lock file stays, because removing it would let two processes lock
    /// different files of the same name.
    ///
    /// Permissions are set before any client can connect. The call blocks for a few file system operations.
    ///
    /// # Errors
    ///
    /// A [`UnixError`] if the socket is in use, the path is invalid or not a socket, the configuration is
    /// invalid, or I/O fails.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn bind(path: impl AsRef<Path>, config: UnixConfig) -> Result<UnixAcceptor, UnixError> {
        config.check()?;
        let path = path.as_ref().to_owned();
        // The system would choose a name that no file has.
        if path.as_os_str().is_empty() {
            return Err(UnixError::PathEmpty);
        }
        let Some(address) = path.to_str().map(str::to_owned) else {
            return Err(UnixError::PathNotText { path });
        };
        let Ok(name) = SockAddr::unix(&path) else {
            return Err(UnixError::PathTooLong { path });
        };
        let lock = lock(&path)?;
        remove_stale(&path)?;
        let failed = |source| UnixError::Io { path: path.clone(), source };
        let (listener, inode) = listen(&name, &path, config).map_err(failed)?;
        Ok(UnixAcceptor { listener, address, path, inode, _lock: lock })
    }
}

#[async_trait]
impl Connector for Unix {
    async fn connect(&self, _node: NodeId, address: &str) -> io::Result<Stream> {
        // A file name can end in white space, so the exact path comes first.
        match UnixStream::connect(address).await {
            Err(_) if trim(address) != address => UnixStream::connect(trim(address)).await,
            connected => connected,
        }
        .map(halved)
    }

    fn check_address(&self, address: &str) -> io::Result<()> {
        match trim(address) {
            "" => Err(invalid("the socket path is empty")),
            path => SockAddr::unix(path).map(drop).map_err(|_| invalid("the socket path is too long")),
        }
    }
}

/// A listening Unix socket, made by [`Unix::bind`].
#[derive(Debug)]
pub struct UnixAcceptor {
    listener: UnixListener,
    address: String,
    path: PathBuf,
    inode: (u64, u64),
    /// Held until the socket has been removed: fields are dropped after `drop` has run.
    _lock: Lock,
}

#[async_trait]
impl Acceptor for UnixAcceptor {
    async fn accept(&self) -> io::Result<Accepted> {
        let (stream, _) = self.listener.accept().await?;
        let origin = match stream.peer_cred().map(|peer| (peer.pid(), peer.uid())) {
            Ok((Some(process), user)) => format!("process {process} of user {user}"),
            Ok((None, user)) => format!("user {user}"),
            Err(_) => self.address.clone(),
        };
        Ok(Accepted::ready(origin, halved(stream)))
    }

    fn address(&self) -> String {
        self.address.clone()
    }
}

impl Drop for UnixAcceptor {
    fn drop(&mut self) {
        // Do not remove a file that has replaced this socket.
        if inode_of(&self.path).is_ok_and(|inode| inode == self.inode) {
            // If this fails, the next bind removes the file.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// Unlocks explicitly: a child process holds a copy of the descriptor between fork and exec.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

fn halved(stream: UnixStream) -> Stream {
    let (reader, writer) = stream.into_split();
    Stream::from_halves(reader, writer)
}

/// Acquires the lock that gives ownership of the path.
fn lock(path: &Path) -> Result<Lock, UnixError> {
    let mut beside = path.as_os_str().to_owned();
    beside.push(".lock");
    // Do not follow a symlink placed by another user of the directory.
    let opened = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .custom_flags(NO_LINK)
        .open(beside);
    let failed = |source| UnixError::Io { path: path.to_owned(), source };
    let file = opened.map_err(failed)?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Lock(file)),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(UnixError::InUse { path: path.to_owned() }),
        Err(error) => Err(failed(error.into())),
    }
}

/// Removes a stale socket, under the lock. A probe connection detects listeners that take no lock.
fn remove_stale(path: &Path) -> Result<(), UnixError> {
    let failed = |source| UnixError::Io { path: path.to_owned(), source };
    match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed(error)),
        Ok(found) if !found.file_type().is_socket() => {
            return Err(UnixError::NotASocket { path: path.to_owned() });
        }
        Ok(_) => {}
    }
    // A live listener with a full backlog gives a different error than a dead one.
    let probe = Socket::new(Domain::UNIX, Type::STREAM, None).map_err(failed)?;
    probe.set_nonblocking(true).map_err(failed)?;
    match probe.connect(&SockAddr::unix(path).map_err(failed)?) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path).map_err(failed)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(failed(error)),
        Ok(()) | Err(_) => Err(UnixError::InUse { path: path.to_owned() }),
    }
}

fn listen(name: &SockAddr, path: &Path, config: UnixConfig) -> io::Result<(UnixListener, (u64, u64))> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(name)?;
    let finished = (|| {
        // No client can connect before `listen`, so the interim permissions are harmless.
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(config.mode))?;
        let inode = inode_of(path)?;
        socket.listen(i32::from(config.backlog))?;
        socket.set_nonblocking(true)?;
        Ok((UnixListener::from_std(socket.into())?, inode))
    })();
    if finished.is_err() {
        let _ = std::fs::remove_file(path);
    }
    finished
}

/// The file's device and inode number.
fn inode_of(path: &Path) -> io::Result<(u64, u64)> {
    let metadata = std::fs::symlink_metadata(path)?;
    Ok((metadata.dev(), metadata.ino()))
}

/// `O_NOFOLLOW`.
const NO_LINK: i32 = i32::from_ne_bytes(OFlags::NOFOLLOW.bits().to_ne_bytes());

#[cfg(test)]
mod tests {
    #[test]
    fn an_inherited_descriptor_does_not_keep_the_lock() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let _inherited = super::lock(&path).unwrap().0.try_clone().unwrap();
        assert!(super::lock(&path).is_ok());
    }
}
