//! The requests of a seed's task.

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::notice::FailureNotice;
use crate::engine::{Event, Formation, Overview};

/// What the task asks of the engine's task.
pub(crate) enum SeedRequest {
    /// Hands over the task, which ends with the node.
    Own(JoinHandle<()>, Box<FailureNotice>),
    Overview(oneshot::Sender<Overview>),
    Form(Formation),
    /// All expected processes have answered, and none has a log. It has their number.
    ClusterMissing(usize),
    /// Whether a step is [pending](super::Seeding::pending).
    Unsettled(bool),
    Emit(Event),
}
