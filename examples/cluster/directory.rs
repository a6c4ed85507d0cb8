//! The data directory and its cluster metadata.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::ValueEnum as _;
use quorate_core::ClusterId;
use quorate_raft::Log;
use quorate_raft::recovery::{ConvertError, convert_format_1};
use tempfile::TempDir;
use thiserror::Error;

use crate::cli::{LevelName, StoreKind};

/// The data directory of a cluster: a folder for each node, and a file that says which cluster it is.
///
/// The file also records that the cluster has been bootstrapped, so that losing all node folders does not
/// silently start an empty one.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    cluster: ClusterId,
    nodes: u64,
    store: StoreKind,
    replicas: u8,
    level: LevelName,
    founded: bool,
    // Removes a temporary directory when the cluster is dropped.
    _temporary: Option<TempDir>,
}

impl Directory {
    /// Opens or creates a data directory. Without a path, creates a temporary one.
    ///
    /// # Errors
    ///
    /// Returns [`DirectoryError`]. Nothing has changed then, except that an empty folder may have been
    /// created, or a conversion begun that the next call resumes.
    pub fn open(path: Option<&Path>, wanted: Wanted) -> Result<Self, DirectoryError> {
        let Some(path) = path else {
            let temporary =
                TempDir::with_prefix("quorate-").map_err(DirectoryError::io("a temporary directory"))?;
            let path = temporary.path().to_owned();
            return Self::make(path, wanted, Some(temporary));
        };
        fs::create_dir_all(path).map_err(DirectoryError::io(path.display()))?;
        let file = path.join(FILE);
        match fs::read_to_string(&file) {
            Ok(text) => Self::load(path.to_owned(), &text, wanted),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut others = fs::read_dir(path).map_err(DirectoryError::io(path.display()))?;
                // A new file system and an interrupted first start leave these.
                let harmless = ["lost+found".into(), format!("{FILE}.new").into()];
                if others.any(|entry| !entry.is_ok_and(|entry| harmless.contains(&entry.file_name()))) {
                    return Err(DirectoryError::Foreign(path.to_owned()));
                }
                Self::make(path.to_owned(), wanted, None)
            }
            Err(error) => Err(DirectoryError::io(file.display())(error)),
        }
    }

    fn make(path: PathBuf, wanted: Wanted, temporary: Option<TempDir>) -> Result<Self, DirectoryError> {
        let cluster = getrandom::u64().map_err(|error| DirectoryError::Random(error.to_string()))?;
        let (cluster, nodes) = (ClusterId::new(cluster), wanted.nodes.unwrap_or(NODES));
        let store = wanted.store.unwrap_or(StoreKind::Raft);
        let most = nodes as u8;
        let level = chosen_level(store, wanted.level)?.unwrap_or(LevelName::Quorum);
        let replicas = match (store, wanted.replicas) {
            (StoreKind::Raft, None) => most,
            (StoreKind::Raft, Some(_)) => return Err(DirectoryError::Copies),
            (StoreKind::Quorum, replicas) => replicas.unwrap_or(REPLICAS).min(most),
        };
        let made =
            Self { path, cluster, nodes, store, replicas, level, founded: false, _temporary: temporary };
        made.save()?;
        Ok(made)
    }

    fn load(path: PathBuf, text: &str, wanted: Wanted) -> Result<Self, DirectoryError> {
        let damaged = || DirectoryError::Damaged(path.join(FILE));
        let mut lines = text.lines();
        let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix('=').map(str::to_owned);
        let mut read = || Some((field("version")?, field("cluster")?, field("nodes")?, field("founded")?));
        let (version, cluster, nodes, founded) = read().ok_or_else(damaged)?;
        let cluster = u64::from_str_radix(&cluster, 16).map_err(|_| damaged())?;
        let nodes = nodes.parse().ok().filter(|nodes| (1..=9).contains(nodes)).ok_or_else(damaged)?;
        let founded = match &founded[..] {
            "yes" => true,
            "no" => false,
            _ => return Err(damaged()),
        };
        // Directories from before the store could be chosen lack these two lines.
        let (store, replicas) = match lines.next() {
            None => (StoreKind::Raft, nodes as u8),
            Some("store=raft") => (StoreKind::Raft, nodes as u8),
            Some(line) => {
                let replicas = line.strip_prefix("store=quorum/").and_then(|replicas| replicas.parse().ok());
                let replicas = replicas.filter(|replicas| (1..=nodes).contains(&u64::from(*replicas)));
                (StoreKind::Quorum, replicas.ok_or_else(damaged)?)
            }
        };
        // Older directories also lack the consistency level.
        let known = match lines.next() {
            None => LevelName::Quorum,
            Some(line) => {
                let level =
                    line.strip_prefix("level=").and_then(|name| LevelName::from_str(name, false).ok());
                level.ok_or_else(damaged)?
            }
        };
        if version != VERSION {
            return Err(DirectoryError::Version { version });
        }
        // Older directories have no checksum.
        let is_intact =
            || text.split_once("checksum=").is_some_and(|(fields, _)| with_checksum(fields) == text);
        let has_checksum = lines.next().is_some();
        if has_checksum && !is_intact() {
            return Err(damaged());
        }
        if let Some(wanted) = wanted.nodes.filter(|wanted| *wanted != nodes) {
            return Err(DirectoryError::Nodes { wanted, there: nodes });
        }
        if let Some(wanted) = wanted.store.filter(|wanted| *wanted != store) {
            return Err(DirectoryError::Store { wanted, there: store });
        }
        if let Some(wanted) = wanted.replicas.filter(|wanted| *wanted != replicas) {
            return Err(DirectoryError::Replicas { wanted, there: replicas });
        }
        let level = chosen_level(store, wanted.level)?.unwrap_or(known);
        let cluster = ClusterId::new(cluster);
        let there = Self { path, cluster, nodes, store, replicas, level, founded, _temporary: None };
        if store == StoreKind::Raft && !has_checksum {
            there.convert_logs()?;
        }
        if level != known {
            there.save()?;
        }
        Ok(there)
    }

    /// Converts the logs if they are in Raft's format 1, as those of an older directory may be. A log that does
    /// not open is left out, and its node reports the cause.
    fn convert_logs(&self) -> Result<(), DirectoryError> {
        let existing = (1..=self.nodes).filter(|id| self.node(*id).is_dir());
        match convert_format_1(existing.filter_map(|id| Some((id, Log::open(self.node(id)).ok()?)))) {
            // The saved checksum ends these attempts, so that a node that was left out cannot block the others.
            Ok(_) => self.save(),
            Err(ConvertError::Empty) => Ok(()),
            Err(error) => Err(DirectoryError::Conversion(error)),
        }
    }

    /// The cluster ID.
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// How many nodes there are; they are numbered from 1.
    pub const fn nodes(&self) -> u64 {
        self.nodes
    }

    /// The replication protocol.
    pub const fn store(&self) -> StoreKind {
        self.store
    }

    /// The replication factor.
    pub const fn replicas(&self) -> u8 {
        self.replicas
    }

    /// The quorum store's consistency level. It affects only requests, so it can change between starts.
    pub const fn level(&self) -> LevelName {
        self.level
    }

    /// The folder of a node.
    pub fn node(&self, id: u64) -> PathBuf {
        self.path.join(format!("node-{id}"))
    }

    /// Whether every node has its first voters on disk.
    pub const fn is_founded(&self) -> bool {
        self.founded
    }

    /// Records that bootstrap is complete on every node.
    ///
    /// # Errors
    ///
    /// Fails if the metadata cannot be written. Nodes then start in bootstrap mode again, which is harmless
    /// for those that already have a membership.
    pub fn set_founded(&mut self) -> Result<(), DirectoryError> {
        self.founded = true;
        self.save()
    }

    // Write under a temporary name first, so that a crash leaves the old file or the new one.
    fn save(&self) -> Result<(), DirectoryError> {
        let founded = if self.founded { "yes" } else { "no" };
        let Self { cluster, nodes, replicas, level, .. } = self;
        let store = match self.store {
            StoreKind::Raft => "raft".to_owned(),
            StoreKind::Quorum => format!("quorum/{replicas}"),
        };
        let text = format!(
            "version={VERSION}\ncluster={cluster}\nnodes={nodes}\nfounded={founded}\nstore={store}\nlevel={level}\n"
        );
        let (file, new) = (self.path.join(FILE), self.path.join(format!("{FILE}.new")));
        let write = || {
            let mut out = File::create(&new)?;
            out.write_all(with_checksum(&text).as_bytes())?;
            out.sync_all()?;
            fs::rename(&new, &file)?;
            File::open(&self.path)?.sync_all()
        };
        write().map_err(DirectoryError::io(file.display()))
    }
}

fn with_checksum(fields: &str) -> String {
    format!("{fields}checksum={:016x}\n", xxhash_rust::xxh3::xxh3_64(fields.as_bytes()))
}

fn chosen_level(store: StoreKind, wanted: Option<LevelName>) -> Result<Option<LevelName>, DirectoryError> {
    if store == StoreKind::Raft && wanted.is_some() { Err(DirectoryError::Level) } else { Ok(wanted) }
}

/// Requested settings. An unset field uses the saved value, or the default in a new cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wanted {
    /// How many nodes.
    pub nodes: Option<u64>,
    /// The replication protocol.
    pub store: Option<StoreKind>,
    /// The quorum store's replication factor.
    pub replicas: Option<u8>,
    /// The quorum store's consistency level.
    pub level: Option<LevelName>,
}

/// An error opening or updating a data directory.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DirectoryError {
    /// A file system operation failed.
    #[error("{what}: {source}")]
    Io {
        /// The path or operation that failed.
        what: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// Generating a random cluster ID failed.
    #[error("cannot generate a random cluster ID: {0}")]
    Random(String),
    /// The directory contains unrelated files.
    #[error("{} is not empty and holds no cluster; pass an empty or new directory as --dir", .0.display())]
    Foreign(PathBuf),
    /// The file that describes the cluster can't be read.
    #[error("cannot parse the cluster metadata in {}; restore the file or use a new --dir", .0.display())]
    Damaged(PathBuf),
    /// It was made by another version of this program.
    #[error("the data directory has layout version {version}, but this build supports only {VERSION}")]
    Version {
        /// The version it has.
        version: String,
    },
    /// The nodes' logs are in an older format, and were not converted.
    #[error("the logs are in Raft format 1: {0}")]
    Conversion(#[source] ConvertError),
    /// The requested node count differs from the saved one.
    #[error("the cluster has {there} nodes, not {wanted}; omit --nodes or use a new --dir")]
    Nodes {
        /// The requested count.
        wanted: u64,
        /// The saved count.
        there: u64,
    },
    /// The requested store differs from the saved one.
    #[error("the cluster's store is {there}, not {wanted}; omit --store or use a new --dir")]
    Store {
        /// The requested store.
        wanted: StoreKind,
        /// The saved store.
        there: StoreKind,
    },
    /// The requested replication factor differs from the cluster's.
    #[error("the cluster keeps {there} copies of each key, not {wanted}")]
    Replicas {
        /// The requested factor.
        wanted: u8,
        /// The saved factor.
        there: u8,
    },
    /// `--replicas` was given for the Raft store.
    #[error("--replicas is for --store quorum: with raft, every node has a copy")]
    Copies,
    /// Raft has no levels.
    #[error(
        "--level is for --store quorum: with raft, a majority has every write, and reads are linearizable"
    )]
    Level,
}

impl DirectoryError {
    fn io(what: impl ToString) -> impl FnOnce(io::Error) -> Self {
        let what = what.to_string();
        move |source| Self::Io { what, source }
    }
}

pub(crate) const FILE: &str = "cluster";
const VERSION: &str = "1";
const NODES: u64 = 3;
const REPLICAS: u8 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_remembers_its_cluster() {
        let parent = TempDir::new().unwrap();
        let path = parent.path().join("new");
        let wanted = |nodes| Wanted { nodes: Some(nodes), ..Wanted::default() };
        let mut made = Directory::open(Some(&path), wanted(5)).unwrap();
        assert!(!made.is_founded());
        made.set_founded().unwrap();
        let again = Directory::open(Some(&path), Wanted::default()).unwrap();
        assert_eq!((again.cluster(), again.nodes(), again.is_founded()), (made.cluster(), 5, true));
        let error = Directory::open(Some(&path), wanted(3)).unwrap_err();
        assert_eq!(error.to_string(), "the cluster has 5 nodes, not 3; omit --nodes or use a new --dir");
    }

    #[test]
    fn a_directory_remembers_its_store_kind() {
        let path = TempDir::new().unwrap();
        let quorum = |replicas| Wanted { store: Some(StoreKind::Quorum), replicas, ..Wanted::default() };
        let made = Directory::open(Some(path.path()), quorum(Some(2))).unwrap();
        assert_eq!((made.store(), made.replicas()), (StoreKind::Quorum, 2));
        let again = Directory::open(Some(path.path()), Wanted::default()).unwrap();
        assert_eq!((again.store(), again.replicas()), (StoreKind::Quorum, 2));
        let error = Directory::open(Some(path.path()), quorum(Some(3))).unwrap_err();
        assert_eq!(error.to_string(), "the cluster keeps 2 copies of each key, not 3");
        let raft = Wanted { store: Some(StoreKind::Raft), ..Wanted::default() };
        let error = Directory::open(Some(path.path()), raft).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the cluster's store is quorum, not raft; omit --store or use a new --dir"
        );
    }

    #[test]
    fn the_level_stays_until_another_is_given() {
        let path = TempDir::new().unwrap();
        let level = |store, level| {
            let wanted = Wanted { store, level, ..Wanted::default() };
            Directory::open(Some(path.path()), wanted).unwrap().level()
        };
        assert_eq!(level(Some(StoreKind::Quorum), Some(LevelName::One)), LevelName::One);
        assert_eq!(level(None, None), LevelName::One);
        assert_eq!(level(None, Some(LevelName::All)), LevelName::All);
        assert_eq!(level(None, None), LevelName::All);
        // Older directories do not record it.
        let file = path.path().join(FILE);
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.split_once("level=all\n").unwrap().0).unwrap();
        assert_eq!(level(None, None), LevelName::Quorum);
        let wanted = Wanted { level: Some(LevelName::One), ..Wanted::default() };
        assert!(matches!(Directory::open(None, wanted), Err(DirectoryError::Level)));
    }

    #[test]
    fn a_directory_with_unrelated_files_is_left_alone() {
        let path = TempDir::new().unwrap();
        fs::write(path.path().join("letter.txt"), "dear").unwrap();
        assert!(matches!(
            Directory::open(Some(path.path()), Wanted::default()),
            Err(DirectoryError::Foreign(_))
        ));
        for text in [
            "",
            "version=1\n",
            "version=1\ncluster=x\nnodes=3\nfounded=no\n",
            "version=1\ncluster=1\nnodes=0\nfounded=no",
            "version=1\ncluster=1\nnodes=3\nfounded=no\nstore=quorum/4",
            "version=1\ncluster=1\nnodes=3\nfounded=no\nstore=quorum/3\nlevel=some",
        ] {
            fs::write(path.path().join(FILE), text).unwrap();
            assert!(matches!(
                Directory::open(Some(path.path()), Wanted::default()),
                Err(DirectoryError::Damaged(_))
            ));
        }
        fs::write(path.path().join(FILE), "version=2\ncluster=1\nnodes=3\nfounded=no\n").unwrap();
        assert!(matches!(
            Directory::open(Some(path.path()), Wanted::default()),
            Err(DirectoryError::Version { .. })
        ));
    }

    #[test]
    fn an_interrupted_first_start_on_a_new_file_system_is_repeated() {
        let path = TempDir::new().unwrap();
        fs::create_dir(path.path().join("lost+found")).unwrap();
        fs::write(path.path().join("cluster.new"), "ver").unwrap();
        assert_eq!(Directory::open(Some(path.path()), Wanted::default()).unwrap().nodes(), 3);
    }

    #[test]
    fn a_flipped_bit_in_the_metadata_is_refused() {
        let made = Directory::open(None, Wanted::default()).unwrap();
        let intact = fs::read(made.path.join(FILE)).unwrap();
        for bit in 0..intact.len() * 8 {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let text = String::from_utf8_lossy(&bytes);
            assert!(Directory::load(made.path.clone(), &text, Wanted::default()).is_err(), "{text}");
        }
    }

    #[test]
    fn a_temporary_directory_is_removed() {
        let made = Directory::open(None, Wanted::default()).unwrap();
        let path = made.node(1).parent().unwrap().to_owned();
        assert_eq!(made.nodes(), 3);
        assert!(path.exists());
        drop(made);
        assert!(!path.exists());
    }
}
