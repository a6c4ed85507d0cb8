//! A test suite for implementations of [`Provider`].
//!
//! Implement [`Harness`] and call [`run`]. The suite waits on Tokio's clock, so a provider without real I/O
//! can run it with paused time.
//!
//! ```
//! use std::{net::SocketAddr, sync::Arc};
//! use quorate_discovery::conformance::{self, Harness};
//! use quorate_discovery::{Instance, Provider, Static};
//!
//! struct Lists(Static);
//!
//! #[async_trait::async_trait]
//! impl Harness for Lists {
//!     async fn watcher(&mut self) -> Arc<dyn Provider> {
//!         Arc::new(self.0.clone())
//!     }
//!     async fn set(&mut self, service: &str, addresses: &[SocketAddr]) {
//!         self.0.set(service, addresses.iter().map(|at| Instance::new(at.to_string(), at))).unwrap();
//!     }
//! }
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), conformance::Failure> {
//! let skipped = conformance::run(&mut Lists(Static::new())).await?;
//! assert!(skipped.contains(&"leader_change_expires_no_live_instance"));
//! # Ok(()) }
//! ```

mod checks;
mod scene;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use self::scene::{Scene, Stop};
use crate::Provider;

/// Connects the suite to a provider and its source. Implement [`registrar`](Self::registrar), or for a
/// read-only provider [`set`](Self::set).
#[async_trait]
pub trait Harness: Send {
    /// The provider that the suite watches through. [`Fault::Disconnect`] applies to it.
    async fn watcher(&mut self) -> Arc<dyn Provider>;

    /// A provider to register through, as another process would have. The default is `None`, for read-only.
    async fn registrar(&mut self) -> Option<Arc<dyn Provider>> {
        None
    }

    /// Makes a read-only source list these addresses, also while it is disconnected. They are IPv4, with
    /// port 80. Nothing connects to them.
    async fn set(&mut self, service: &str, addresses: &[SocketAddr]) {
        let _ = (service, addresses);
    }

    /// Turns a lower-case word into a service name, if the provider needs a special form.
    fn service(&self, word: &str) -> String {
        word.to_owned()
    }

    /// Injects a fault. The default returns `false`, which skips the checks that need it.
    async fn inject(&mut self, fault: Fault) -> bool {
        let _ = fault;
        false
    }

    /// The TTL of the suite's leases. Default 2 s.
    fn ttl(&self) -> Duration {
        Duration::from_secs(2)
    }

    /// The longest that a change or a fault may take to reach a watch. Default 10 s.
    fn delay_max(&self) -> Duration {
        Duration::from_secs(10)
    }
}

/// A fault for [`Harness::inject`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Fault {
    /// The watcher loses the source. Registrars keep it.
    Disconnect,
    /// Ends [`Disconnect`](Self::Disconnect).
    Reconnect,
    /// The source discards its history of changes.
    Compact,
    /// The source's leader fails, and another takes over.
    ChangeLeader,
}

/// The first check that a provider failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{check}: {problem}")]
#[non_exhaustive]
pub struct Failure {
    /// The check's name.
    pub check: &'static str,
    /// What was expected, and what was seen.
    pub problem: String,
}

/// Runs the checks in turn, each on a service of its own. It returns the names of those that did not apply.
///
/// # Errors
///
/// The first [`Failure`].
pub async fn run(harness: &mut dyn Harness) -> Result<Vec<&'static str>, Failure> {
    let mut skipped = Vec::new();
    macro_rules! check {
        ($($name:ident),*) => {$(
            let check = stringify!($name);
            match checks::$name(&mut Scene::new(harness, &check.replace('_', "")).await).await {
                Ok(()) => {}
                Err(Stop::Skipped) => skipped.push(check),
                Err(Stop::Failed(problem)) => return Err(Failure { check, problem }),
            }
        )*};
    }
    check!(
        watch_follows_changes,
        unreachable_source_keeps_the_last_good_list,
        compacted_watch_resynchronises,
        fields_and_health_reach_the_watch,
        names_are_data,
        lost_lease_expires_and_registers_again,
        later_registration_takes_the_id,
        leader_change_expires_no_live_instance
    );
    Ok(skipped)
}
