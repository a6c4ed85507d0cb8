use crate::Priority;

/// The tenant and priority of a call. Admission policies use it, and the operation receives it in
/// [`CallContext`](crate::CallContext).
///
/// ```
/// use quorate_resilience::{Caller, Priority};
///
/// let batch = Caller::default().with_priority(Priority::Sheddable).of_tenant(7);
/// assert_eq!((batch.priority, batch.tenant, batch.level), (Priority::Sheddable, 7, 0));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
#[non_exhaustive]
pub struct Caller {
    /// Load-shedding priority for [`AdaptiveLimiter`](crate::AdaptiveLimiter) and [`ShedLine`](crate::ShedLine).
    /// Default: the highest.
    pub priority: Priority,
    /// Tenant ID: the key in a [`KeyedLimiter`](crate::KeyedLimiter) or [`SharedThrottle`](crate::SharedThrottle), and
    /// the partition of a [`Bulkhead`](crate::Bulkhead). Default: 0.
    pub tenant: u64,
    /// The [`Dagor::level`](crate::Dagor::level). Lower values are more important. Default: 0.
    pub level: u16,
}

impl Caller {
    /// Sets the priority.
    #[must_use]
    pub fn with_priority(self, priority: Priority) -> Self {
        Self { priority, ..self }
    }

    /// Sets the tenant ID.
    #[must_use]
    pub fn of_tenant(self, tenant: u64) -> Self {
        Self { tenant, ..self }
    }

    /// Sets the DAGOR level.
    #[must_use]
    pub fn at_level(self, level: u16) -> Self {
        Self { level, ..self }
    }
}
