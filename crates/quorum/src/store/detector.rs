//! Connects a store to its failure detector.

use quorate_core::{Liveness, NodeId};

/// The source of a store's suspicions.
pub(crate) enum Detector {
    Custom(Box<dyn Liveness + Send>),
    /// Watches the nodes of the view.
    #[cfg(feature = "failure-detector")]
    Following(std::sync::Arc<quorate_failure_detector::FailureDetector>),
}

#[cfg_attr(
    not(feature = "failure-detector"),
    expect(unused_variables, reason = "only a built-in detector follows")
)]
impl Detector {
    pub(crate) fn is_suspected(&self, node: NodeId) -> bool {
        match self {
            Self::Custom(liveness) => liveness.is_suspected(node),
            #[cfg(feature = "failure-detector")]
            Self::Following(detector) => detector.is_suspected(node),
        }
    }

    pub(crate) fn watch(&self, node: NodeId) {
        #[cfg(feature = "failure-detector")]
        if let Self::Following(detector) = self {
            match detector.watch(node) {
                Ok(()) | Err(quorate_failure_detector::Error::Oneself { .. }) => {}
                Err(error) => {
                    tracing::warn!(target: quorate_storage::internal::LOG_TARGET, %node, %error, "the failure detector cannot watch a member")
                }
            }
        }
    }

    pub(crate) fn forget(&self, node: NodeId) {
        #[cfg(feature = "failure-detector")]
        if let Self::Following(detector) = self {
            detector.forget(node);
        }
    }
}
