//! Rolling upgrades from release 0.1.0.

extern crate v0_1_0 as released;

mod styles;
mod without_data_types;

/// Whether the release opens a file that the current version has used.
const CAN_DOWNGRADE: bool = false;
/// Whether the release takes part in `remove_node` and `add_node`.
const HAS_PROCEDURES: bool = false;
