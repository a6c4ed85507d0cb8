//! Who makes a call, and how important the call is.

use std::fmt;

/// The tenant and priority of a call. Admission policies use it, and the operation receives it in
/// [`CallContext`](crate::pipeline::CallContext).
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
    /// Load-shedding priority for [`AdaptiveLimiter`](crate::adaptive_concurrency::AdaptiveLimiter) and
    /// [`LoadShedder`](crate::load_shed::LoadShedder). Default: the highest.
    pub priority: Priority,
    /// Tenant ID: the key in a [`KeyedLimiter`](crate::rate_limit::KeyedLimiter) or
    /// [`SharedThrottle`](crate::rate_limit::SharedThrottle), and the partition of a [`Bulkhead`](crate::bulkhead::Bulkhead).
    /// Default: 0.
    pub tenant: u64,
    /// The [`Dagor::level`](crate::load_shed::Dagor::level). Lower values are more important. Default: 0.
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

/// The load-shedding priority of a call ("criticality" in chapter 21 of Google's SRE book).
///
/// Propagate it downstream, so that all calls made for one request have the same priority.
#[doc(alias("criticality"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum Priority {
    /// Batch work that can be retried later. It is shed first.
    Sheddable,
    /// Work that tolerates a delay of minutes or hours.
    SheddablePlus,
    /// User-facing work.
    Critical,
    /// Essential work with reserved capacity. This is the default, so unlabelled calls are shed last.
    #[default]
    CriticalPlus,
}

impl Priority {
    /// All priorities, lowest first.
    pub const ALL: [Self; 4] = [Self::Sheddable, Self::SheddablePlus, Self::Critical, Self::CriticalPlus];

    /// Returns the index in [`Priority::ALL`].
    pub const fn level(self) -> usize {
        self as usize
    }
}

impl fmt::Display for Priority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sheddable => "sheddable",
            Self::SheddablePlus => "sheddable plus",
            Self::Critical => "critical",
            Self::CriticalPlus => "critical plus",
        })
    }
}
