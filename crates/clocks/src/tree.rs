//! Interval tree clocks (Almeida, Baquero and Fonte 2008, "Interval Tree Clocks: A Logical Clock for Dynamic
//! Systems"). Trees are flat arrays in preorder, so a subtree is a slice and nodes need no allocation.

mod bits;
mod clock;
mod event;
mod identity;

pub use clock::IntervalTreeClock;

/// The maximum tree depth, which bounds stack use.
const DEPTH_MAX: usize = 256;
/// The maximum number of tree nodes, which bounds the memory that a peer can consume.
const NODES_MAX: usize = 65_536;
