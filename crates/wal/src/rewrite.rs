use std::io;

use crate::Error;
use crate::disk::File;
use crate::format::{GROUP_HEADER, SEGMENT_HEADER, SegmentHeader, footprint, salt};
use crate::scan::{End, Window, verified};

/// Makes the newest segment's recovered data durable. Earlier segments were durable when its header was
/// written.
///
/// The data may exist only in the page cache. After a failed sync the kernel marks the pages as clean, so
/// another sync would do nothing. This therefore rewrites everything not proved durable. The bytes are
/// identical, so a torn write is harmless.
pub(crate) fn rewrite_tail<F: File>(
    file: &F,
    name: &str,
    header: &SegmentHeader,
    end: &End,
) -> Result<(), Error> {
    let failed = |action| move |error| Error::write(action, name, error);
    if end.unproven < SEGMENT_HEADER {
        file.write_at(&header.encode(), 0).map_err(failed("write to"))?;
    }
    let salt = salt(header.store, header.sequence);
    let mut window = Window::new(file);
    let mut offset = end.unproven.max(SEGMENT_HEADER);
    let mut chain = None;
    while offset < end.offset {
        let group = verified(&mut window, offset, header.length, salt);
        let Some((group, body)) = group.map_err(|error| Error::read("read", name, error))? else { break };
        let header = group.encode(salt);
        let start = u64::from(offset);
        file.write_at(&header, start).map_err(failed("write to"))?;
        file.write_at(body, start + GROUP_HEADER as u64).map_err(failed("write to"))?;
        chain = Some(crc32c::crc32c(&header));
        offset += footprint(body.len()) as u32;
    }
    if offset != end.offset || chain.is_some_and(|chain| chain != end.chain) {
        // The system dropped pages that a failed sync left behind, and the disk has older bytes.
        let changed = io::Error::other("it changed while it was read; open the log again");
        return Err(Error::read("read", name, changed));
    }
    file.sync().map_err(failed("sync"))
}
