//! The values that all layers share, and their encodings. This layer does no I/O.
//!
//! | Concept | Module |
//! |---|---|
//! | The members, and a key's preference list (Dynamo, sections 4.2 and 4.3) | [`view`], [`roster`] |
//! | R and W, and how a quorum is counted (section 4.5) | [`level`], [`tally`] |
//! | A key's versions, and how two copies merge (section 4.4) | [`record`], [`version`], [`crdt`] |
//! | A client's operations, sessions and errors | [`operation`], [`session`], [`error`] |
//! | What nodes send each other | [`message`], [`wire`], [`fields`] |
//! | What a node and its driver exchange | [`io`], [`progress`] |
//! | Settings | [`config`], [`keyspace`], [`layout`] |

pub mod config;
pub(crate) mod crdt;
pub(crate) mod error;
pub(crate) mod fields;
pub(crate) mod io;
pub(crate) mod keyspace;
pub(crate) mod layout;
pub mod level;
pub(crate) mod merging;
pub(crate) mod message;
pub(crate) mod operation;
pub(crate) mod procedure;
pub(crate) mod progress;
pub(crate) mod record;
pub(crate) mod roster;
pub(crate) mod session;
pub(crate) mod staleness;
pub(crate) mod tally;
pub(crate) mod version;
pub mod view;
pub(crate) mod wire;
