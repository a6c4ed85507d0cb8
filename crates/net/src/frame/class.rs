//! The two classes of connection to a peer.

use quorate_transport::Lane;

use super::{Outbox, Violation};

/// Which lanes a connection carries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Class {
    /// The control and normal lanes, with control first.
    Main,
    /// The bulk lane, separate so that it delays no urgent message.
    Bulk,
}

impl Class {
    pub(crate) const fn of(lane: Lane) -> Self {
        match lane {
            Lane::Control | Lane::Normal => Self::Main,
            Lane::Bulk => Self::Bulk,
        }
    }

    pub(crate) const fn from_wire(number: u32) -> Option<Self> {
        match number {
            0 => Some(Self::Main),
            1 => Some(Self::Bulk),
            _ => None,
        }
    }

    /// The minimum write budget. Small on the main connection to bound head-of-line blocking, and larger for
    /// bulk to save system calls.
    const fn budget(self) -> usize {
        match self {
            Self::Main => 32 << 10,
            Self::Bulk => 128 << 10,
        }
    }

    /// Creates the outbox for a connection of this class.
    pub(crate) fn outbox(self) -> Outbox {
        let outbox = Outbox::new(self.budget());
        match self {
            Self::Main => outbox,
            Self::Bulk => outbox.paced(),
        }
    }

    /// The lane with this number, if this class carries it.
    pub(crate) fn lane(self, number: u8) -> Result<Lane, Violation> {
        Lane::from_index(usize::from(number))
            .filter(|lane| Self::of(*lane) == self)
            .ok_or(Violation::Lane(number))
    }
}
