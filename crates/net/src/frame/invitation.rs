//! The frame that asks a peer for a reverse connection.

use super::{Class, Header, Kind, Violation};

/// A request for a reverse connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Invitation {
    pub(crate) class: Class,
    /// Whether the connection renews one that is still in use.
    pub(crate) continues: bool,
}

impl Invitation {
    pub(crate) fn to_header(self) -> Header {
        Header { request: self.class as u32, channel: self.continues.into(), ..Header::new(Kind::Open) }
    }

    pub(crate) fn from_header(header: &Header) -> Result<Self, Violation> {
        let class = Class::from_wire(header.request).ok_or(Violation::Unexpected(header.kind))?;
        Ok(Self { class, continues: header.channel == 1 })
    }
}
