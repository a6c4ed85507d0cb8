//! Keeps file descriptors for the process's files and peers.

/// How much is left of the descriptors that are reserved below the open file limit.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
#[cfg_attr(not(unix), allow(dead_code, reason = "only Unix has the limit"))]
pub(super) enum Headroom {
    UnderHalf,
    Half,
    Whole,
}

impl Headroom {
    /// Call it right after an accept. Descriptors are allocated lowest first, so the accepted one is below
    /// the probe.
    #[cfg(unix)]
    pub(super) fn probe() -> Self {
        use std::os::fd::AsRawFd;
        use std::os::unix::net::UnixDatagram;

        use rustix::io::{Errno, fcntl_dupfd_cloexec};

        // A simulation must not depend on its process.
        if quorate_driver::simulation::is_active() {
            return Self::Whole;
        }
        // Other errors, such as those of a sandbox, say nothing about the limit.
        let is_shortage = |error| matches!(error, Errno::MFILE | Errno::NFILE | Errno::INVAL);
        let probe = match UnixDatagram::unbound() {
            Ok(probe) => probe,
            Err(error) if Errno::from_io_error(&error).is_some_and(is_shortage) => return Self::UnderHalf,
            Err(_) => return Self::Whole,
        };
        let used = probe.as_raw_fd();
        let reserve = used.min(48 + used / 8);
        let lacks = |count| fcntl_dupfd_cloexec(&probe, used.saturating_add(count)).is_err_and(is_shortage);
        if !lacks(reserve) {
            Self::Whole
        } else if !lacks(reserve / 2) {
            Self::Half
        } else {
            Self::UnderHalf
        }
    }

    #[cfg(not(unix))]
    pub(super) fn probe() -> Self {
        Self::Whole
    }
}
