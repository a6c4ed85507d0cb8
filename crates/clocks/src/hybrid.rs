//! Hybrid logical clocks (Kulkarni, Demirbas, Madappa, Avva and Leone 2014, "Logical Physical Clocks").

mod clock;
mod unique;

pub use clock::{BoundProposal, HybridClock, HybridConfig};
#[doc(inline)]
pub use quorate_causality::HybridStamp;
pub use unique::UniqueStamp;
