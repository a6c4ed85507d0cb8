use std::fmt::Display;

/// One entry of a backend list: a value of any type, with a name, a weight and a zone.
///
/// The name identifies the backend across updates and processes. A backend whose name stays in the list keeps
/// its first value, so the name must change when the address does.
///
/// Any [`Display`] value, such as a `SocketAddr` or `String`, converts into a backend of weight 1.
#[doc(alias("endpoint", "upstream", "host"))]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Backend<T> {
    pub(crate) name: String,
    pub(crate) value: T,
    pub(crate) weight: u32,
    pub(crate) zone: Option<String>,
    pub(crate) priority: u16,
}

impl<T> Backend<T> {
    /// Creates a backend of weight 1 in no zone, named by the value's text.
    pub fn new(value: T) -> Self
    where
        T: Display,
    {
        Self::named(value.to_string(), value)
    }

    /// Creates a backend of weight 1 in no zone, for a value such as a client or a connection pool.
    pub fn named(name: impl Into<String>, value: T) -> Self {
        Self { name: name.into(), value, weight: 1, zone: None, priority: 0 }
    }

    /// Sets the share of requests relative to other backends. A backend of weight 0 gets none.
    #[must_use]
    pub fn with_weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    /// Sets the zone, which is compared with [`Config::zone`](crate::Config::zone).
    #[must_use]
    pub fn with_zone(self, zone: impl Into<String>) -> Self {
        Self { zone: Some(zone.into()), ..self }
    }

    /// Sets the failover tier, as in SRV records. A backend gets first attempts only while none with a lower
    /// number is usable. Default 0.
    #[must_use]
    #[doc(alias("backup", "standby"))]
    pub fn with_priority(self, priority: u16) -> Self {
        Self { priority, ..self }
    }

    /// The failover tier.
    pub fn priority(&self) -> u16 {
        self.priority
    }

    /// The name that identifies the backend.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The value that a pick returns.
    pub fn value(&self) -> &T {
        &self.value
    }

    /// The relative share of requests.
    pub fn weight(&self) -> u32 {
        self.weight
    }

    /// The zone, if any.
    pub fn zone(&self) -> Option<&str> {
        self.zone.as_deref()
    }
}

impl<T: Display> From<T> for Backend<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

/// One backend in [`Balancer::status`](crate::Balancer::status).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BackendStatus {
    /// The backend's name.
    pub name: String,
    /// Its configured weight.
    pub weight: u32,
    /// Its zone.
    pub zone: Option<String>,
    /// Whether it gets requests, and if not, why.
    pub state: BackendState,
    /// The number of its [`Pick`](crate::Pick)s that have not been dropped.
    pub in_flight: u32,
}

/// Whether a backend gets requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum BackendState {
    /// It gets requests.
    Healthy,
    /// Its first health check has not finished. It gets requests only if no healthy backend is left to try.
    Unchecked,
    /// It fails its active health checks.
    Unhealthy,
    /// Outlier detection has ejected it because its requests failed.
    Ejected,
    /// It was drained or has weight 0.
    Draining,
}
