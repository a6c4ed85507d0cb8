//! Chooses the size of a scan's next page. A large page saves round trips, but on a slow link it takes longer
//! than an attempt may.

use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum PageBytes {
    /// 256 KiB, with which each scan starts.
    Small,
    /// Three times as much.
    Large,
    /// A server has not decoded the query for a large page.
    AlwaysSmall,
}

impl PageBytes {
    /// The size that follows a full page of this size, which has taken `elapsed`.
    pub(super) fn next(self, elapsed: Duration) -> Self {
        let time_of_large = match self {
            Self::Small => 3 * elapsed,
            Self::Large => elapsed,
            Self::AlwaysSmall => return self,
        };
        if time_of_large <= LARGE_PAGE_TIME_MAX { Self::Large } else { Self::Small }
    }
}

/// Well within the client's default `attempt_timeout` of 1 s.
const LARGE_PAGE_TIME_MAX: Duration = Duration::from_millis(300);
