//! Hybrid logical clocks (Kulkarni, Demirbas, Madappa, Avva and Leone 2014, "Logical Physical Clocks").

#[cfg(feature = "std")]
mod bound_file;
mod clock;
mod stamp;
mod unique;

pub use clock::{BoundProposal, HybridClock, HybridConfig};
pub use stamp::HybridStamp;
pub use unique::UniqueStamp;
