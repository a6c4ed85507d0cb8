//! A cluster that forms from one name, and manages its own members. [Deployment](crate::manual::deployment)
//! is the guide.

mod config;
mod decision;
mod disagreement;
mod wait_reason;

pub use self::config::{Autopilot, Seed};
pub use self::decision::{Action, Decision, Reason};
pub use self::disagreement::Disagreement;
pub use self::wait_reason::WaitReason;
