//! The kinds of damage to a file.

use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::path::Path;

use quorate_core::Rng;

/// What happens to the file.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Harm {
    /// One bit changes.
    Flip,
    /// One block becomes zeros.
    Zero,
    /// The file loses its end.
    Truncate,
    /// The file is removed.
    Delete,
}

impl Harm {
    /// Each kind.
    pub const ALL: [Self; 4] = [Self::Flip, Self::Zero, Self::Truncate, Self::Delete];

    /// Damages a block that was written. It favours the first blocks and their first bytes, which hold the
    /// structure.
    pub fn apply(self, path: &Path, rng: &mut Rng) {
        let (bytes, zeros) = (fs::read(path).unwrap(), [0; 4096]);
        let used = bytes.chunks(4096).enumerate().filter(|(_, block)| !zeros.starts_with(block));
        let used = Vec::from_iter(used.take(if rng.index(5) == 0 { 3 } else { usize::MAX }));
        let ((number, block), reach) = (used[rng.index(used.len())], [32, 320, 4096][rng.index(3)]);
        let at = number * 4096 + rng.index(block.len().min(reach));
        println!("{self:?} at {at} of {} in {}", bytes.len(), path.display());
        let mut file = File::options().write(true).open(path).unwrap();
        let mut write =
            |at, data: &[u8]| file.seek(SeekFrom::Start(at as u64)).and_then(|_| file.write_all(data));
        match self {
            Self::Flip => write(at, &[bytes[at] ^ (1 << rng.index(8))]),
            Self::Zero => write(number * 4096, &zeros[..block.len()]),
            Self::Truncate => file.set_len([at, number * 4096][rng.index(2)] as u64),
            Self::Delete => fs::remove_file(path),
        }
        .unwrap();
    }
}
