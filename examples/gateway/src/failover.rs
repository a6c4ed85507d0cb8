//! The order in which one request tries backends.

use std::net::SocketAddr;

use quorate_balance::{Balancer, NoBackend, Pick, Tried};

use crate::pool::Pool;

/// Picks untried backends first, healthy ones before the others. Then come those that refused a connection, since they
/// may have restarted meanwhile: once, and once more after each failed attempt. Last, after a broken connection, come
/// all backends again.
pub(crate) struct Failover<'a> {
    balancer: &'a Balancer<Pool>,
    tried: Tried,
    /// The backends that received the request and failed.
    failed: Vec<SocketAddr>,
    may_revisit_refused: bool,
    may_revisit_failed: bool,
}

impl<'a> Failover<'a> {
    pub(crate) fn new(balancer: &'a Balancer<Pool>) -> Self {
        Self {
            balancer,
            tried: Tried::new(),
            failed: Vec::new(),
            may_revisit_refused: true,
            may_revisit_failed: false,
        }
    }

    pub(crate) fn pick(&mut self) -> Result<Pick<Pool>, NoBackend> {
        loop {
            match self.balancer.pick_last_resort(&mut self.tried) {
                Ok(pick) if self.failed.contains(&pick.address) => continue,
                Err(_) if self.may_revisit_refused => self.may_revisit_refused = false,
                Err(_) if self.may_revisit_failed => {
                    self.may_revisit_failed = false;
                    self.failed.clear();
                }
                result => return result,
            }
            self.tried.clear();
        }
    }

    /// Records that a backend timed out or answered with a failure.
    pub(crate) fn failed(&mut self, backend: SocketAddr) {
        self.failed.push(backend);
        (self.may_revisit_refused, self.may_revisit_failed) = (true, false);
    }

    /// Records a broken connection. The backend may have restarted, so it can be tried again.
    pub(crate) fn broke(&mut self, backend: SocketAddr) {
        self.failed(backend);
        self.may_revisit_failed = true;
    }
}
