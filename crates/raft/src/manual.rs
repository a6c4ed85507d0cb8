//! Guides to reads, sessions, locks, large state and operations, and the design.

#[doc = include_str!("../docs/changing-the-state-machine.md")]
pub mod changing_the_state_machine {}

#[doc = include_str!("../docs/change-feed.md")]
pub mod change_feed {}

#[doc = include_str!("../docs/clients.md")]
pub mod clients {}

#[doc = include_str!("../docs/deployment.md")]
pub mod deployment {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/repair.md")]
pub mod repair {}

#[doc = include_str!("../docs/groups.md")]
pub mod groups {}

#[doc = include_str!("../docs/large-state.md")]
pub mod large_state {}

#[doc = include_str!("../docs/locks.md")]
pub mod locks {}

#[doc = include_str!("../docs/operations.md")]
pub mod operations {}

#[doc = include_str!("../docs/reads.md")]
pub mod reads {}

#[doc = include_str!("../docs/sessions.md")]
pub mod sessions {}

#[doc = include_str!("../docs/testing.md")]
pub mod testing {}
