//! How to write a simulation, and the design of the simulator.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/simulation.md")]
///
/// <style>.docblock img { display: none }</style>
///
#[doc = include_str!("../docs/spacetime.svg")]
pub mod simulation {}
