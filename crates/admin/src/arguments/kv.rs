//! The commands for a key-value store.

use std::ffi::OsString;
use std::time::Duration;

use clap::Subcommand;
use quorate_kv::Revision;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Print a key's value. Unless the output is a terminal, it is exactly the stored bytes
    Get {
        #[arg(id = "KEY")]
        key: OsString,
    },
    /// Put a value
    Put {
        #[arg(id = "KEY")]
        key: OsString,
        /// The value; by default, standard input
        #[arg(allow_negative_numbers = true)]
        value: Option<OsString>,
        /// Delete the key after this time
        #[arg(long, value_parser = humantime::parse_duration)]
        ttl: Option<Duration>,
    },
    /// Delete a key, or a prefix of any size
    Delete {
        #[arg(id = "KEY")]
        key: OsString,
        /// Delete all keys that start with KEY, in parts
        #[arg(long)]
        prefix: bool,
        /// Allow an empty prefix, which deletes all keys
        #[arg(long, requires = "prefix")]
        all: bool,
    },
    /// List the keys and values of a prefix, at one revision
    Scan {
        /// By default, all keys
        prefix: Option<OsString>,
        /// Leave out the values
        #[arg(long)]
        keys_only: bool,
        /// Print only the number of keys
        #[arg(long, conflicts_with_all = ["keys_only", "limit"])]
        count: bool,
        /// The most keys to list
        #[arg(long, value_name = "KEYS")]
        limit: Option<usize>,
        /// Read an earlier revision
        #[arg(long)]
        revision: Option<Revision>,
    },
    /// Print the changes of a key or a prefix, until it is interrupted
    Watch {
        #[arg(id = "KEY")]
        key: OsString,
        /// Watch all keys that start with KEY
        #[arg(long)]
        prefix: bool,
        /// Start at this revision instead of now
        #[arg(long)]
        revision: Option<Revision>,
        /// Also print the value that each change replaced
        #[arg(long)]
        previous: bool,
    },
    /// List the leases, with their first keys. Each holder of a lock and each waiter has one
    Leases,
    /// End a lease, and delete its keys. That frees a lock, and notifies its holder
    RevokeLease {
        /// The ID, as `leases` prints it
        #[arg(id = "lease", value_name = "ID")]
        lease: u64,
    },
    /// Show the store's revision and size
    Usage,
    /// Show the store's limits, or change them
    Limits {
        /// The most bytes of keys and values
        #[arg(long, value_name = "BYTES")]
        bytes_max: Option<u64>,
        /// The most bytes of history
        #[arg(long, value_name = "BYTES")]
        history_bytes_max: Option<u64>,
    },
}

impl Command {
    pub(crate) fn has_effect(&self) -> bool {
        match self {
            Self::Limits { bytes_max, history_bytes_max } => bytes_max.or(*history_bytes_max).is_some(),
            command => matches!(command, Self::Put { .. } | Self::Delete { .. } | Self::RevokeLease { .. }),
        }
    }
}
