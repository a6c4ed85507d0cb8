//! Causal broadcast (Birman, Schiper and Stephenson 1991, "Lightweight Causal and Atomic Group Multicast").

// Rustdoc lists the methods of `CausalBuffer` in the order of these modules. The blank lines keep rustfmt
// from sorting them.
mod buffer;
mod missing;
mod retire;

mod advance;
mod message;
mod received;

pub use buffer::{CausalBuffer, CausalConfig};
pub use message::CausalMessage;
pub use missing::Missing;
pub use received::{Received, Refused};
