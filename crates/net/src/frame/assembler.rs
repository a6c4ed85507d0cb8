use bytes::{Bytes, BytesMut};

use super::{Frame, Header, Kind, Violation};

/// Reassembles fragmented messages, one per lane at a time.
///
/// Memory grows with received data, not declared lengths, up to `body_max` bytes per lane.
pub(crate) struct Assembler {
    parts: [Option<Part>; 3],
    body_max: usize,
}

struct Part {
    header: Header,
    body: BytesMut,
}

impl Assembler {
    pub(crate) fn new(body_max: usize) -> Self {
        Self { parts: [None, None, None], body_max }
    }

    /// Fast path: whether [`take`](Self::take) would return this frame unchanged.
    #[inline]
    pub(crate) fn passes(&self, header: &Header) -> bool {
        // A set `MORE` bit puts the lane index out of range.
        header.kind != Kind::Fragment && matches!(self.parts.get(usize::from(header.lane)), Some(None))
    }

    /// Adds a frame and returns the message that it completes, if any.
    pub(crate) fn take(&mut self, frame: Frame) -> Result<Option<Frame>, Violation> {
        let Frame { mut header, body } = frame;
        match header.kind {
            Kind::OneWay | Kind::Request | Kind::Reply | Kind::Failure | Kind::Fragment => {}
            _ => return Ok(Some(Frame { header, body })),
        }
        let more = header.lane & Header::MORE != 0;
        header.lane &= !Header::MORE;
        let lane = header.lane;
        let part = self.parts.get_mut(usize::from(lane)).ok_or(Violation::Lane(lane))?;
        if header.kind != Kind::Fragment {
            if part.is_some() {
                return Err(Violation::Fragment(lane));
            }
            if !more {
                return Ok(Some(Frame { header, body }));
            }
        }
        // An empty non-final fragment makes no progress, so a flood of them would only waste time.
        if more && body.is_empty() {
            return Err(Violation::Fragment(lane));
        }
        if header.kind != Kind::Fragment {
            *part = Some(Part { header, body: BytesMut::from(&body[..]) });
            return Ok(None);
        }
        let Some(begun) = part else { return Err(Violation::Fragment(lane)) };
        let len = begun.body.len() + body.len();
        if len > self.body_max {
            return Err(Violation::TooLong { len: len as u32, max: self.body_max });
        }
        begun.body.extend_from_slice(&body);
        if more {
            return Ok(None);
        }
        Ok(part.take().map(|Part { header, body }| Frame { header, body: body.freeze() }))
    }

    /// Discards a partly received, cancelled request. Returns false if there is none.
    pub(crate) fn forget(&mut self, request: u32) -> bool {
        let is_it = |part: &mut Part| part.header.kind == Kind::Request && part.header.request == request;
        self.parts.iter_mut().any(|part| part.take_if(is_it).is_some())
    }

    /// The number of buffered bytes.
    #[cfg(test)]
    pub(crate) fn held(&self) -> usize {
        self.parts.iter().flatten().map(|part| part.body.capacity()).sum()
    }
}

/// The lane that is encoded in a request ID.
pub(crate) const fn request_lane(request: u32) -> usize {
    (request >> 30) as usize
}

/// Takes the first `len` bytes out of a list of chunks.
pub(super) fn split_chunks(chunks: &mut std::collections::VecDeque<Bytes>, mut len: usize) -> Vec<Bytes> {
    let mut taken = Vec::new();
    while len > 0 {
        let Some(first) = chunks.front_mut() else { break };
        if first.len() > len {
            taken.push(first.split_to(len));
            break;
        }
        len -= first.len();
        taken.extend(chunks.pop_front());
    }
    taken
}
