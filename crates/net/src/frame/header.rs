use super::Violation;

/// The frame type. The discriminants are part of the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Kind {
    /// The handshake: the first frame in each direction.
    Hello = 1,
    /// A one-way message.
    OneWay = 2,
    /// A call.
    Request = 3,
    /// The answer to a call.
    Reply = 4,
    /// An error response: the status code, then its text.
    Failure = 5,
    /// Cancels a call.
    Cancel = 6,
    /// A keepalive or round-trip probe.
    Ping = 7,
    /// The response to a ping.
    Pong = 8,
    /// The next fragment of its lane's current message.
    Fragment = 9,
    /// The accepting side is draining and rejects new requests.
    Goaway = 10,
    /// Opens a bulk stream. `request` is its ID, and the body is the application's header.
    Open = 11,
    /// Accepts a stream. `channel` is the start offset, and `deadline_ms` is the initial credit in bytes.
    Accept = 12,
    /// Stream data. `channel` is the offset of its first byte.
    Data = 13,
    /// Bytes up to the offset in `channel` may be sent.
    Credit = 14,
    /// The stream is complete. `channel` is its length.
    Finish = 15,
    /// The receiver has processed the stream. The body is its response.
    Done = 16,
    /// Either end cancels the stream. The body is a status, as in `Failure`.
    Reset = 17,
}

impl Kind {
    /// Every kind, in discriminant order.
    #[cfg(test)]
    pub(crate) const ALL: [Self; 17] = [
        Self::Hello,
        Self::OneWay,
        Self::Request,
        Self::Reply,
        Self::Failure,
        Self::Cancel,
        Self::Ping,
        Self::Pong,
        Self::Fragment,
        Self::Goaway,
        Self::Open,
        Self::Accept,
        Self::Data,
        Self::Credit,
        Self::Finish,
        Self::Done,
        Self::Reset,
    ];

    #[inline]
    fn from_wire(number: u8) -> Result<Self, Violation> {
        Ok(match number {
            1 => Self::Hello,
            2 => Self::OneWay,
            3 => Self::Request,
            4 => Self::Reply,
            5 => Self::Failure,
            6 => Self::Cancel,
            7 => Self::Ping,
            8 => Self::Pong,
            9 => Self::Fragment,
            10 => Self::Goaway,
            11 => Self::Open,
            12 => Self::Accept,
            13 => Self::Data,
            14 => Self::Credit,
            15 => Self::Finish,
            16 => Self::Done,
            17 => Self::Reset,
            other => return Err(Violation::Kind(other)),
        })
    }
}

/// The first 32 bytes of a frame, all little-endian:
///
/// | bytes | what |
/// |---|---|
/// | 0..4 | length of the body in bytes |
/// | 4..8 | crc32c of the body; zero on an [integrity-protected](super::Integrity::Sealed) connection |
/// | 8 | kind |
/// | 9 | lane; bit 7 means that another fragment follows |
/// | 10..12 | protocol |
/// | 12..16 | request: its lane in the two highest bits, then a number that grows with each request of that lane |
/// | 16..24 | channel |
/// | 24..28 | what remains of the deadline in ms, rounded up; zero for none |
/// | 28..32 | crc32c of bytes 0..28 |
///
/// The length is trusted only after the header's checksum has been verified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Header {
    pub(crate) len: u32,
    pub(crate) body_crc: u32,
    pub(crate) kind: Kind,
    pub(crate) lane: u8,
    pub(crate) protocol: u16,
    pub(crate) request: u32,
    pub(crate) channel: u64,
    pub(crate) deadline_ms: u32,
}

impl Header {
    pub(crate) const LEN: usize = 32;
    /// The maximum body length of a frame. Longer messages are fragmented.
    pub(crate) const BODY_MAX: usize = 64 << 10;
    /// The bit of `lane` that says that more of the message follows.
    pub(crate) const MORE: u8 = 0x80;

    /// A header of this kind, with all other fields zero.
    pub(crate) const fn new(kind: Kind) -> Self {
        Self { len: 0, body_crc: 0, kind, lane: 0, protocol: 0, request: 0, channel: 0, deadline_ms: 0 }
    }

    /// A header that refers to a request.
    pub(crate) const fn of_request(kind: Kind, request: u32) -> Self {
        let mut header = Self::new(kind);
        header.request = request;
        header
    }

    #[inline]
    pub(crate) fn encode(&self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        // Write whole words, as the checksum reads them. A load that spans several recent stores stalls.
        let word = |low: u32, high: u32| (u64::from(low) | u64::from(high) << 32).to_le_bytes();
        let route = self.kind as u32 | u32::from(self.lane) << 8 | u32::from(self.protocol) << 16;
        bytes[0..8].copy_from_slice(&word(self.len, self.body_crc));
        bytes[8..16].copy_from_slice(&word(route, self.request));
        bytes[16..24].copy_from_slice(&self.channel.to_le_bytes());
        bytes[24..28].copy_from_slice(&self.deadline_ms.to_le_bytes());
        let crc = crc32c::crc32c(&bytes[..28]);
        bytes[28..32].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    #[inline(always)]
    pub(crate) fn decode(bytes: &[u8; Self::LEN]) -> Result<Self, Violation> {
        if crc32c::crc32c(&bytes[..28]) != u32_at(bytes, 28) {
            return Err(Violation::HeaderChecksum);
        }
        Ok(Self {
            len: u32_at(bytes, 0),
            body_crc: u32_at(bytes, 4),
            kind: Kind::from_wire(bytes[8])?,
            lane: bytes[9],
            protocol: u16::from_le_bytes([bytes[10], bytes[11]]),
            request: u32_at(bytes, 12),
            channel: u64::from(u32_at(bytes, 16)) | u64::from(u32_at(bytes, 20)) << 32,
            deadline_ms: u32_at(bytes, 24),
        })
    }
}

#[inline]
fn u32_at(bytes: &[u8; Header::LEN], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}
