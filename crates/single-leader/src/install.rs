//! Moves complete [staged](super::staging) records into place, and removes abandoned ones.
//!
//! The installation needs no peer and resumes after a crash. The node follows the log meanwhile, so that it does not
//! fall behind again.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::internal::checksum::Location;
use quorate_storage::io::Work;
use quorate_storage::{Key, KeyspaceId, Scanned, Write};

use super::format::record_writes;
use super::io::{CHECKSUMS, Event, RECORDS, STAGED};
use super::node::{Node, Purpose};
use super::standing::Standing;

#[derive(Clone, Debug, Default)]
pub(crate) struct Installer {
    /// Whether [`STAGED`] is known to be empty.
    is_empty: bool,
    is_reading: bool,
    /// The keys that entries have changed since the page was requested.
    touched: BTreeSet<Bytes>,
}

/// A staged change is the value and a one, or only a zero for a delete. The checksum follows.
pub(crate) fn staged_write(key: Bytes, value: Option<&[u8]>) -> Write {
    let body = [value.unwrap_or_default(), &[u8::from(value.is_some())]].concat();
    let record = Some(Location::record(STAGED, &key).protect(&body));
    Write::Record { key: Key::new(STAGED, key), record }
}

/// Returns `None` if the change is corrupt.
fn read_staged(key: &[u8], stored: &Bytes) -> Option<Option<Bytes>> {
    let body = Location::record(STAGED, key).verify(stored)?;
    let (flag, value) = body.split_last()?;
    Some((*flag == 1).then(|| body.slice(..value.len())))
}

impl Node {
    /// Sets or removes a record, wherever the current transfer needs it.
    pub(crate) fn write_record(&mut self, key: Bytes, record: Option<Bytes>) {
        self.repairs.keys.remove(&key);
        let is_erasing = matches!(self.standing, Standing::Installing { keyspace } if keyspace != STAGED);
        if is_erasing || self.pulling.staging.is_some() {
            return self.stage.write(staged_write(key, record.as_deref()));
        }
        if self.standing.is_installing() {
            self.stage.write(Write::Record { key: Key::new(STAGED, key.clone()), record: None });
            self.installer.touched.insert(key.clone());
        }
        self.stage.extend(record_writes(key, record));
    }

    /// Reads the next page to erase or to move.
    pub(crate) fn install(&mut self) {
        let keyspace = match (&self.standing, &mut self.pulling.staging) {
            _ if self.installer.is_reading => return,
            (Standing::Installing { keyspace }, _) => *keyspace,
            (_, Some(staging)) if staging.is_open || self.installer.is_empty => {
                (staging.is_open, self.installer.is_empty) = (true, false);
                return;
            }
            _ if self.installer.is_empty => return,
            _ => STAGED,
        };
        self.installer = Installer { is_reading: true, ..Installer::default() };
        let bytes_max = self.config.batch_bytes_max;
        self.read(Purpose::Install(keyspace), |id| Work::Scan {
            id,
            keyspace,
            from: Bytes::new(),
            bytes_max,
        });
    }

    pub(crate) fn install_read(&mut self, keyspace: KeyspaceId, page: Scanned) {
        let Installer { touched, .. } = std::mem::take(&mut self.installer);
        for (key, stored) in page.records {
            self.stage.write(Write::Record { key: Key::new(keyspace, key.clone()), record: None });
            if keyspace == STAGED && self.standing.is_installing() && !touched.contains(&key) {
                match read_staged(&key, &stored) {
                    Some(record) => self.stage.extend(record_writes(key, record)),
                    None => self.fail_installation(key),
                }
            }
        }
        self.installer.is_empty = page.ended && keyspace == STAGED;
        if page.ended && self.standing.is_installing() {
            self.standing = match keyspace {
                RECORDS => Standing::Installing { keyspace: CHECKSUMS },
                CHECKSUMS => Standing::Installing { keyspace: STAGED },
                _ => Standing::Settling { through: 0 },
            };
            self.write_standing();
            self.settle();
        }
    }

    /// The key itself may be what is corrupt, so only another full transfer repairs the records.
    fn fail_installation(&mut self, key: Bytes) {
        (self.floor, self.standing) = (self.floor.max(self.last()), Standing::Clearing);
        self.pulling.ask_again();
        self.write_reign();
        self.write_standing();
        self.event(Event::Corrupt { key });
        self.event(Event::Filling);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_staged_change_reads_back_unless_a_bit_is_flipped(
            value in any::<Option<Vec<u8>>>(), bit in any::<prop::sample::Index>(),
        ) {
            let Write::Record { record: Some(stored), .. } = staged_write("key".into(), value.as_deref()) else {
                unreachable!()
            };
            prop_assert_eq!(read_staged(b"key", &stored), Some(value.map(Bytes::from)));
            prop_assert_eq!(read_staged(b"other", &stored), None);
            let (bit, mut stored) = (bit.index(stored.len() * 8), stored.to_vec());
            stored[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(read_staged(b"key", &stored.into()), None);
        }
    }
}
