//! The names of the files in a node's directory, and in a backup's folder.
//!
//! The empty file `NAME.KIND.joined` records that a service has had data here. It outlasts the loss of that
//! data. Until then, `NAME.pending` records that the service was new, and not in doubt, at its first start.

use quorate_core::NodeId;

/// The file that records a service's state on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marker<'a> {
    pub service: &'a str,
    /// `None` while the service is pending.
    pub kind: Option<&'a str>,
}

impl<'a> Marker<'a> {
    pub fn parse(file: &'a str) -> Option<Self> {
        let (service, kind) = match file.strip_suffix(JOINED) {
            Some(stem) => stem.split_once('.').map(|(service, kind)| (service, Some(kind)))?,
            None => (file.strip_suffix(PENDING)?, None),
        };
        is_service_name(service).then_some(Self { service, kind })
    }

    pub fn file_name(self) -> String {
        match self.kind {
            Some(kind) => format!("{}.{kind}{JOINED}", self.service),
            None => format!("{}{PENDING}", self.service),
        }
    }
}

/// Whether the text has 1 to 64 lower-case ASCII letters, digits, `-` and `_`.
pub fn is_service_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    (1..=64).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// A service's Raft group. It has 48 bits, so it is below a sharded service's groups.
pub fn group_of(service: &str) -> u64 {
    NodeId::from_name(service).get()
}

/// Whether a file is a service's marker or store, or one that a store has left.
pub fn belongs_to(file: &str, service: &str) -> bool {
    let Some(rest) = file.strip_prefix(service).filter(|rest| rest.starts_with('.')) else { return false };
    rest.starts_with(KV_FILE) || rest.starts_with(LEADERLESS_FILES) || Marker::parse(file).is_some()
}

/// The folder of the node's Raft log. The services' files are beside it.
pub const LOG_FOLDER: &str = "log";
/// The folder of a backup that the node restores at its start.
pub const RESTORE_FOLDER: &str = "restore";

/// What follows a key-value store's name in the name of its file.
pub const KV_FILE: &str = ".redb";
/// The same for a leaderless store.
pub const LEADERLESS_FILE: &str = ".quorum.redb";
/// The same for the start of each of its files, which includes the damaged ones that were set aside.
pub const LEADERLESS_FILES: &str = ".quorum.";
/// What follows a service's name in a backup's folder.
pub const BACKUP_FILE: &str = ".backup";

/// The kinds of service that are not one Raft group, as markers and reports name them.
pub const SHARDED_KIND: &str = "sharded";
pub const LEADERLESS_KIND: &str = "quorum";
/// The default first group of a sharded service, which has its metadata.
pub const SHARDED_METADATA_GROUP: u64 = 1 << 48;

const JOINED: &str = ".joined";
const PENDING: &str = ".pending";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_marker_parses_to_its_own_name(service in "[a-z_-]{1,9}", kind in proptest::option::of("[a-z]{1,9}"), other: String) {
            let marker = Marker { service: &service, kind: kind.as_deref() };
            let name = marker.file_name();
            prop_assert_eq!(Marker::parse(&name), Some(marker));
            prop_assert!(Marker::parse(&other).is_none_or(|parsed| parsed.file_name() == other));
        }
    }

    #[test]
    fn a_service_owns_no_file_of_one_whose_name_starts_with_its_own() {
        for file in ["kv.redb", "kv.redb.marker", "kv.quorum.damaged", "kv.kv.joined", "kv.pending"] {
            assert!(belongs_to(file, "kv") && !belongs_to(file, "k"), "{file}");
        }
        assert!(!belongs_to("kv.backup", "kv"));
    }
}
