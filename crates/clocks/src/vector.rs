//! Vector clocks and version vectors (Parker et al. 1983; Fidge 1988; Mattern 1989).

mod clock;
mod compare;
mod entries;
mod merge;
mod retired;
mod version;
mod wire;

pub use clock::VectorClock;
pub use compare::Causality;
pub use retired::Retired;
pub use version::VersionVector;

pub(crate) use entries::COUNT_MAX;
