//! Rolling upgrades of a sharded service from release 0.1.4.

extern crate sharded_0_1_4 as released;

mod shards;

/// Whether the release has version 1 of the metadata group, which allows restores and recoveries.
const HAS_VERSION_1: bool = true;
