//! The first byte of each control message. The numbers are frozen, and none may be used again.

pub(super) const HELLO: u8 = 1;
pub(super) const QUERY: u8 = 2;
pub(super) const REPORT: u8 = 3;
pub(super) const CONFIGURE: u8 = 4;
pub(super) const TRANSFER: u8 = 5;
pub(super) const DRAIN: u8 = 6;
pub(super) const DRAINED: u8 = 7;
pub(super) const TIMEOUT_NOW: u8 = 8;
pub(super) const LEASE_READ: u8 = 9;
pub(super) const WAKE: u8 = 10;
pub(super) const HELLO_WITH_PROFILE: u8 = 11;
pub(super) const VERIFY: u8 = 12;
pub(super) const DIGEST: u8 = 13;
pub(super) const DIVERGED: u8 = 14;
pub(super) const SNAPSHOT_WINDOW: u8 = 20;
pub(super) const DUPLICATE: u8 = 21;
pub(super) const CONTRADICTED: u8 = 22;
pub(super) const QUARANTINED: u8 = 23;
pub(super) const EXTEND: u8 = 24;
pub(super) const LOG_DAMAGED: u8 = 25;
pub(super) const CONFIRMED: u8 = 26;
pub(super) const MAJORITY_LOST: u8 = 27;
// 28 is reserved.
pub(super) const COMPARISON_REQUEST: u8 = 29;
pub(super) const COMPARISON_PASSED: u8 = 30;
pub(super) const COMPARISON_RUNNING: u8 = 31;
pub(super) const COMPARISON_AGREED: u8 = 32;
pub(super) const STOP_CHECK: u8 = 33;
pub(super) const COMPARISON_UNMATCHED: u8 = 34;
pub(super) const DISPUTE: u8 = 35;
pub(super) const VOCABULARY: u8 = 40;
pub(super) const PARTLY_FORWARDED: u8 = 41;
pub(super) const TRANSCODING: u8 = 42;
