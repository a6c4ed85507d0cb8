//! How large the write buffer is, and how fast it may fill while an earlier buffer is being written.

/// The size of the buffer for a store with `data_bytes` of keys and values.
///
/// Each flush rewrites most leaves of the tree of keys, so a store writes less in all with a large buffer.
/// Raft asks for a flush once its log has the size of the data. The buffer must be larger to last that long,
/// because it also holds the history of those writes.
pub(super) fn buffer_size(data_bytes: u64) -> usize {
    data_bytes.saturating_mul(4).clamp(BUFFER_BYTES_MIN as u64, BUFFER_BYTES_MAX as u64) as usize
}

/// How much a buffer of `size` may hold once the flush in progress has written `written` bytes.
///
/// The length of a flush is not known in advance, and a fixed limit would stop the commands, and the reads
/// behind them, for the rest of it. So the limit starts at half the size and keeps rising with the disk's
/// progress, ever more slowly. It adds a quarter of the size after one, three and seven sizes, and so on.
pub(super) fn admitted_bytes(size: usize, written: u64) -> usize {
    let doublings = (1.0 + written as f64 / size as f64).log2();
    (size as f64 * (0.5 + 0.25 * doublings)) as usize
}

const BUFFER_BYTES_MIN: usize = 4 << 20;
/// Two buffers can be in memory.
pub(super) const BUFFER_BYTES_MAX: usize = 48 << 20;

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use bytes::Bytes;
    use quorate_raft::state_machine::{Checkpoint, Flush};

    use super::*;
    use crate::store::buffer::Buffer;
    use crate::store::rows::key_row;
    use crate::store::tables::{Database, Layer, Tables};
    use crate::store::view::{Rows, View};

    /// A flush writes five times the buffer, and only while a commit waits for it.
    struct SlowDisk {
        view: Arc<dyn View>,
        /// The bytes that the flush in progress has written.
        progress: Option<u64>,
        total: Arc<AtomicU64>,
    }

    const FLUSH_BYTES: u64 = 5 * BUFFER_BYTES_MIN as u64;

    impl Database for SlowDisk {
        fn view(&self) -> &Arc<dyn View> {
            &self.view
        }

        fn start_write(&mut self, _: Buffer, _: u64, _: &Checkpoint) -> io::Result<Flush> {
            assert_eq!(self.progress.replace(0), None);
            Ok(Flush::done())
        }

        fn is_writing(&self) -> bool {
            self.progress.is_some()
        }

        fn written_bytes(&self) -> u64 {
            self.progress.unwrap()
        }

        fn poll(&mut self, wait: Duration) -> io::Result<()> {
            if !wait.is_zero() {
                self.total.fetch_add(4096, Ordering::Relaxed);
                self.progress = Some(self.written_bytes() + 4096).filter(|written| *written < FLUSH_BYTES);
            }
            Ok(())
        }

        fn finish_writes(&mut self) -> io::Result<()> {
            panic!("no commit waits for a whole flush")
        }

        fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
            unreachable!()
        }

        fn replace(&mut self, _: Rows<'_>) -> io::Result<u64> {
            unreachable!()
        }

        fn rewrite(&mut self) -> io::Result<io::Result<()>> {
            unreachable!()
        }

        fn diverged_backup_path(&self, _: u64) -> io::Result<std::path::PathBuf> {
            unreachable!()
        }

        fn scrub(&mut self, _: usize) -> io::Result<bool> {
            unreachable!()
        }
    }

    #[test]
    fn on_a_slow_disk_each_commit_waits_for_a_small_part_of_a_flush() {
        let total = Arc::new(AtomicU64::new(0));
        let view = Arc::new(Layer { changes: Arc::default(), below: None });
        let mut tables = Tables::default();
        tables.database = Some(Box::new(SlowDisk { view, progress: None, total: Arc::clone(&total) }));
        let value = Bytes::from(vec![1; 16 << 10]);
        for key in 0..1250_u32 {
            tables.set(key_row(&key.to_be_bytes()), Some(value.clone())).unwrap();
            tables.keep();
            let before = total.load(Ordering::Relaxed);
            let may_block = tables.must_wait;
            tables.commit(&Checkpoint::default(), 0).unwrap();
            let waited = total.load(Ordering::Relaxed) - before;
            assert!(waited <= if may_block { FLUSH_BYTES / 25 } else { 0 }, "{waited}");
        }
        // The commands have not outrun the disk.
        assert!(total.load(Ordering::Relaxed) >= 3 * FLUSH_BYTES);
    }
}
