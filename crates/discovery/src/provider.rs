//! The interface to a source of instances. Check an implementation with [`conformance`](crate::conformance).

use std::time::Duration;

use async_trait::async_trait;

pub use crate::publisher::Publisher;
use crate::{Error, Instance};

/// A source of instances, and optionally a place to register them.
///
/// [`Discovery`](crate::Discovery) validates arguments, schedules renewals, retries with backoff and keeps
/// the last good list. It gives each lease call five seconds, and may drop any call's future. A read-only
/// provider implements only [`follow`](Self::follow).
///
/// ```
/// use quorate_discovery::provider::{Provider, Publisher};
/// use quorate_discovery::{Error, Instance};
///
/// /// Finds a service's address in the environment variable of that name.
/// struct Environment;
///
/// #[async_trait::async_trait]
/// impl Provider for Environment {
///     async fn follow(&self, service: &str, publisher: &Publisher) -> Result<(), Error> {
///         let address = std::env::var(service).map_err(Error::unavailable)?;
///         publisher.publish([Instance::new(service, address)]);
///         std::future::pending().await
///     }
/// }
/// ```
#[async_trait]
pub trait Provider: Send + Sync + 'static {
    /// Publishes the service's whole list, and again after each change, until the future is dropped.
    ///
    /// If it returns, it is called again after a backoff. So return `Ok` to resynchronise, for instance after
    /// a compaction, and an error if the source is unreachable. Publish an empty list only if the source says
    /// so.
    async fn follow(&self, service: &str, publisher: &Publisher) -> Result<(), Error>;

    /// Rejects a service name that this provider cannot look up. The default accepts all names.
    fn check_service(&self, service: &str) -> Result<(), Error> {
        let _ = service;
        Ok(())
    }

    /// Stores the instance under the lease, replacing any instance with its ID. It must be idempotent.
    async fn put(&self, lease: &Lease) -> Result<(), Error> {
        let _ = lease;
        Err(Error::ReadOnly)
    }

    /// Extends the lease to its full TTL if it holds the instance's ID, and reports what is stored.
    async fn renew(&self, lease: &Lease) -> Result<Renewal, Error> {
        let _ = lease;
        Err(Error::ReadOnly)
    }

    /// Removes the instance if this lease holds its ID. Otherwise it succeeds and changes nothing.
    async fn revoke(&self, lease: &Lease) -> Result<(), Error> {
        let _ = lease;
        Err(Error::ReadOnly)
    }

    /// Waits until the source has stopped permanently, and returns the cause. Its watches and registrations
    /// then stop with that error. The default never returns, which suits a source that can recover.
    async fn source_stopped(&self) -> Error {
        std::future::pending().await
    }
}

/// One registration's claim on an instance ID.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Lease {
    /// A random number from 1 to `i64::MAX` that tells this registration from others of the same instance ID.
    pub token: u64,
    /// The service's name.
    pub service: String,
    /// The instance, with its current health.
    pub instance: Instance,
    /// How long the instance stays listed after the last renewal.
    pub ttl: Duration,
}

/// What [`Provider::renew`] found under the instance's ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Renewal {
    /// This lease, with an equal instance.
    Current,
    /// Nothing, or this lease with a different instance. The caller follows with [`Provider::put`].
    Outdated,
    /// Another lease. The caller leaves it alone, and asks again later.
    Replaced,
}

impl Lease {
    /// Validates the arguments and draws a token.
    ///
    /// # Errors
    ///
    /// As for [`Discovery::register`](crate::Discovery::register).
    pub fn new(service: &str, instance: Instance, ttl: Duration) -> Result<Self, Error> {
        let token = (random().map_err(Error::unavailable)? >> 1).max(1);
        let lease = Self { token, service: service.to_owned(), instance, ttl };
        lease.validate()?;
        Ok(lease)
    }

    /// Compares this lease with the token and instance that are stored under its ID.
    pub fn compare(&self, stored: Option<(u64, &Instance)>) -> Renewal {
        match stored {
            Some((token, _)) if token != self.token => Renewal::Replaced,
            Some((_, instance)) if *instance == self.instance => Renewal::Current,
            _ => Renewal::Outdated,
        }
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        crate::instance::check_name("service", &self.service)?;
        if !(Duration::from_secs(1)..=Duration::from_secs(86_400)).contains(&self.ttl) {
            return Err(Error::invalid("ttl", &format!("{:?}", self.ttl), "must be from 1 s to 24 h"));
        }
        self.instance.validate()
    }
}

/// 64 bits from the operating system, or from the seed of a simulation.
pub(crate) fn random() -> Result<u64, getrandom::Error> {
    quorate_driver::simulation::random().map_or_else(getrandom::u64, Ok)
}
