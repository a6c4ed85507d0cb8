//! What a node knows about one of its services.

use std::sync::Arc;

use quorate_driver::handle::Unhealthy;

use super::{GIVEN_UP, MaybeStarted, STARTING};
use crate::cluster::kind::Layout;
use crate::cluster::service::Service;

pub(super) type Companion = Box<dyn Send + Sync>;

#[derive(Clone)]
pub(super) struct Entry {
    /// `None` while it starts.
    pub(super) service: Option<Arc<dyn Service>>,
    /// What runs beside the service, and ends with it.
    pub(super) companions: Arc<Vec<Companion>>,
    pub(super) admission: Admission,
    /// Whether the directory has been told that it has data.
    pub(super) is_marked: bool,
    pub(super) is_optional: bool,
}

/// What was decided about a service before its start.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct Admission {
    pub(in crate::cluster) layout: Layout,
    /// Whether an earlier process has left data of the service in the directory.
    pub(in crate::cluster) is_stored: bool,
    /// Whether the service has never had data in the directory.
    pub(in crate::cluster) is_new: bool,
    /// Why the directory keeps the service from starting empty.
    pub(in crate::cluster) hint: Option<&'static str>,
    /// Whether the service is in `Config::removing`.
    pub(in crate::cluster) is_removed: bool,
}

impl Entry {
    pub(super) fn has_data(&self) -> bool {
        self.is_marked || self.service.as_ref().is_some_and(|it| it.has_data())
    }

    /// Whether it has stopped, and the node runs on without it.
    pub(super) fn is_given_up(&self) -> bool {
        self.is_optional && self.health().is_err_and(|why| why.is_stopped())
    }

    pub(super) fn usable_service(self) -> MaybeStarted {
        if self.is_given_up() { Err(GIVEN_UP) } else { self.service.ok_or(STARTING) }
    }

    pub(super) fn has_formed(&self) -> bool {
        self.is_marked || self.service.as_ref().is_some_and(|it| it.has_formed())
    }

    pub(super) fn health(&self) -> Result<(), Unhealthy> {
        let health = match &self.service {
            Some(service) => service.health(),
            None => Err(Unhealthy::new(STARTING)),
        };
        match health {
            Err(why) if !why.is_stopped() => Err(Unhealthy::new(self.explain(&why.to_string()))),
            health => health,
        }
    }

    /// Adds what the directory knows to the problem of a service that has not formed.
    pub(super) fn explain(&self, problem: &str) -> String {
        match self.admission.hint {
            Some(hint) if !self.has_formed() => format!("{problem} ({hint})"),
            _ => problem.to_owned(),
        }
    }
}
