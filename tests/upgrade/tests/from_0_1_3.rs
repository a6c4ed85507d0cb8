//! Rolling upgrades from release 0.1.3.

extern crate v0_1_3 as released;

mod styles;

/// Whether the release opens a file that the current version has used.
const CAN_DOWNGRADE: bool = true;
/// Whether the release takes part in `remove_node` and `add_node`.
const HAS_PROCEDURES: bool = true;
