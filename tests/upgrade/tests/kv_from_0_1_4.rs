//! Rolling upgrades of the key-value store from release 0.1.4.

extern crate kv_0_1_4 as released;

mod key_value;

/// Whether the release opens a file that the current version has used.
const CAN_DOWNGRADE: bool = true;
/// Whether a new cluster of the release starts with the store's application version 1.
const HAS_VERSION_1: bool = true;
