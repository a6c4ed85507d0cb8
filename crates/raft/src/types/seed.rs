//! A cluster that forms from one name, and manages its own members. [Deployment](crate::manual::deployment) is the guide.

mod config;
mod decision;
mod doubt;

pub use self::config::{Autopilot, Seed};
pub use self::decision::{Action, Decision, Reason};
pub use self::doubt::Doubt;
