//! The revision, which entries and errors both name.

/// The store's logical clock. An empty store has revision 1, and each transaction that changes a key adds
/// one.
pub type Revision = u64;
