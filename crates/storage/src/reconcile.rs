//! Set reconciliation: finds the keys in which two replicas differ, with traffic proportional to the
//! differences.
//!
//! Each side maintains a [`Summary`]. Equal summaries cost one message each way. Otherwise a probe estimates
//! the number of differences, and the responder sends enough 12-byte coded symbols to decode them, initially
//! about 1.5 per difference (Yang, Gilad and Alizadeh, "Practical Rateless Set Reconciliation", SIGCOMM 2024,
//! arXiv 2402.02668). If listing items is cheaper, the sides compare fingerprints of 64 hash ranges and list
//! those that differ.
//!
//! ```
//! use quorate_storage::reconcile::{Found, Initiator, Responder, Secret, Step, Steps, Summary};
//!
//! let secret = Secret::new([1; 16]);
//! let (mut ours, mut theirs) = (Summary::new(secret), Summary::new(secret));
//! for key in 0..10_000_u64 {
//!     let item = secret.item(key << 50, &key.to_le_bytes(), 1);
//!     ours.insert(item, key);
//!     if key != 17 {
//!         theirs.insert(item, key);
//!     }
//! }
//! let (mut responder, mut steps) = (Responder::new(), Steps::unlimited());
//! let (mut initiator, mut message) = Initiator::start(&ours);
//! let found: Found = loop {
//!     let mut step = Step::Wait;
//!     responder.handle(&theirs, &message)?;
//!     while let Some(reply) = responder.reply(&theirs, &mut steps) {
//!         step = initiator.handle(&ours, &reply, &mut steps)?;
//!     }
//!     match step {
//!         Step::Send(next) => message = next,
//!         Step::Found(found) => break found,
//!         step => unreachable!("{step:?} after the last reply, with steps left"),
//!     }
//! };
//! assert_eq!(found.ours.iter().filter_map(|symbol| ours.get(*symbol)).collect::<Vec<_>>(), [&17]);
//! assert!(found.theirs.is_empty());
//! # Ok::<(), quorate_storage::reconcile::ReconcileError>(())
//! ```
//!
//! # Guarantees
//!
//! - An item is one version of a key. If neither summary changes, a successful session finds their symmetric
//!   difference. Two items collide with probability 2^-58.
//! - Changes made during a session may be missed or reported needlessly. The next session finds them.
//! - Without the secret, a client cannot craft items that collide or are expensive to decode.
//! - Messages, symbols and rounds are bounded, so a faulty peer wastes at most one session's work.
//! - Decoding arbitrary bytes does not panic, and allocates in proportion to the input.
//!
//! # Costs
//!
//! A summary takes 16 bytes per coded symbol (32,768 by default; see [`Summary::with_symbols`]). Each item
//! adds a [`BTreeMap`](std::collections::BTreeMap) entry of 8 bytes plus its key handle. An insert or removal
//! updates about 20 coded symbols.
//!
//! Sessions share the symbols copy-on-write. A session that needs more symbols temporarily takes up to 11
//! bytes per item, and at most 32 MiB. A [`Steps`] budget bounds the work of each call.

mod cells;
mod error;
mod initiator;
mod item;
mod lists;
mod peel;
mod probe;
mod responder;
mod series;
mod steps;
mod summary;
mod wire;

pub use error::ReconcileError;
pub use initiator::{Found, Initiator, Step};
pub use item::{Item, Secret, Symbol};
pub use responder::Responder;
pub use steps::Steps;
pub use summary::Summary;

/// The most coded symbols to request from a peer with `items` items. A symbol takes 12 bytes and a listed
/// item 8, so beyond this limit a list is shorter.
fn coded_most(items: u64) -> u64 {
    (items.saturating_mul(8).saturating_add(LISTED_LEAST) / 12).min(CODED_MAX)
}

/// The most coded symbols that a peer can need from this summary. Beyond this limit a list is shorter.
fn most_symbols<K>(ours: &Summary<K>) -> usize {
    (3 * ours.len() + 1024).max(ours.cells.len())
}

const LISTED_LEAST: u64 = 4096;
const CODED_MAX: u64 = 1 << 21;
