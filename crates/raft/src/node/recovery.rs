//! Backups, disaster recovery and the conversion of format 1.
//!
//! A restore or a forced recovery starts a new cluster instance with one voter, which fences off the old one.
//! See the [procedures](crate::manual::operations#back-up-and-restore). The `quorate-admin` program runs both
//! from a shell.

mod backup;
mod error;
mod forced;
mod founding;
#[doc(hidden)]
pub mod offline;
mod skip;
mod spool;
mod stream;

#[doc(hidden)]
pub use quorate_core::internal::fs::NewFile;

pub use self::backup::Backup;
pub(crate) use self::backup::is_service_name;
pub use self::error::{BackupError, RecoveryError};
pub use self::forced::{clone_as, force_recover};
#[doc(hidden)]
pub use self::founding::Founding;
pub use self::skip::skip_command;
pub(crate) use self::spool::spool;
pub(crate) use self::stream::{write_backup, write_file, write_named_file};
pub use crate::engine::compat::format_1::{Conversion, ConvertError, convert_format_1};
