//! A snapshot in format 2: an optional header, then the state machine's bytes.
//!
//! The header is a magic prefix, a length (u64) and the ledger. It is left out if the ledger is empty, unless
//! the state machine's bytes start with the prefix. For a serde state in format 2.1, the ledger also carries
//! the [`Author`].

use std::io::{self, Read, Write};

use bytes::{BufMut, BytesMut};
use quorate_core::schema::Author;

use crate::engine::compat::format_2_0;
use crate::storage::streams::MAGIC;
use crate::types::state_machine::SnapshotWriter;
use crate::types::state_machine::ledger::Ledger;

pub(super) fn frame(mut ledger: Ledger, state: SnapshotWriter) -> SnapshotWriter {
    if let (Some(author), Some(_)) = (state.author(), ledger.application) {
        ledger.attach_author(author.to_bytes().into());
    }
    if ledger.is_empty() && state.serialized().is_some_and(|bytes| !bytes.starts_with(MAGIC)) {
        return state;
    }
    SnapshotWriter::new(move |out| {
        let mut framed = Framed { out, pending: Some((ledger, Vec::new())) };
        state.write_to(&mut framed)?;
        framed.begin()
    })
}

#[derive(Default)]
pub(super) struct Header {
    pub(super) ledger: Ledger,
    pub(super) author: Option<Author>,
    /// The state machine's bytes that were read while looking for the header.
    pub(super) first: Vec<u8>,
}

pub(super) fn read_header(snapshot: &mut dyn Read) -> io::Result<Header> {
    let mut first = Vec::new();
    snapshot.take(MAGIC.len() as u64).read_to_end(&mut first)?;
    if first != MAGIC {
        return Ok(Header { first, ..Header::default() });
    }
    let mut length = [0; 8];
    let mut encoded = Vec::new();
    snapshot.read_exact(&mut length)?;
    snapshot.take(u64::from_le_bytes(length)).read_to_end(&mut encoded)?;
    let mut ledger = format_2_0::decode_ledger(encoded.into()).map_err(io::Error::other)?;
    let author = ledger.take_author().map(|bytes| Author::from_bytes(&bytes));
    let author = author.transpose().map_err(io::Error::other)?;
    Ok(Header { ledger, author, first: Vec::new() })
}

/// The application version to which a snapshot's state has been migrated.
#[cfg(feature = "driver")]
pub(crate) fn application_version_of(snapshot: &mut dyn Read) -> io::Result<u32> {
    Ok(read_header(snapshot)?.ledger.application.unwrap_or(0))
}

/// Holds the first bytes back until it is known whether they need a header.
struct Framed<'a> {
    out: &'a mut dyn Write,
    pending: Option<(Ledger, Vec<u8>)>,
}

impl Framed<'_> {
    fn begin(&mut self) -> io::Result<()> {
        let Some((ledger, first)) = self.pending.take() else { return Ok(()) };
        if !ledger.is_empty() || first == MAGIC {
            let mut header = MAGIC.to_vec();
            let mut encoded = BytesMut::new();
            format_2_0::encode_ledger(&ledger, &mut encoded, Ledger::encode);
            header.put_u64_le(encoded.len() as u64);
            self.out.write_all(&header)?;
            self.out.write_all(&encoded)?;
        }
        self.out.write_all(&first)
    }
}

impl Write for Framed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some((_, first)) = &mut self.pending else { return self.out.write(bytes) };
        let count = bytes.len().min(MAGIC.len() - first.len());
        first.extend_from_slice(&bytes[..count]);
        if first.len() == MAGIC.len() {
            self.begin()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
