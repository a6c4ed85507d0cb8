//! The state, updates and encoding of sets, maps and counters (CRDTs).

mod codec;
mod entries;
mod observed;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod update;

pub use self::snapshot::{Fields, Members, count_from_bytes};
pub(crate) use self::state::State;
pub use self::update::Update;
