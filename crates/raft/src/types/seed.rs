//! A cluster that forms from one name, and manages its own members. [Deployment](crate::manual::deployment)
//! is the guide.

mod decision;
mod disagreement;
mod wait_reason;

#[doc(inline)]
pub use quorate_core::seed::{Autopilot, Seed};

pub use self::decision::{Action, Decision, Reason};
pub use self::disagreement::Disagreement;
pub use self::wait_reason::WaitReason;
