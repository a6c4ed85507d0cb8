//! A write-ahead log of several segments, on which every operation was used.

use quorate_core::StoreId;
use quorate_wal::{Log, StreamId};

use crate::{Result, find_file};

const STORE: StoreId = StoreId::new(77);
const TRIMMED: StreamId = StreamId::new(1);
const RESET: StreamId = StreamId::new(2);

fn payload(index: u64) -> Vec<u8> {
    format!("record-{index};").repeat(index as usize).into_bytes()
}

#[tokio::test]
async fn a_released_log_is_read_in_full_and_accepts_appends() -> Result {
    crate::for_each_release(async |data| {
        for end in [200, 201] {
            let mut log = Log::open(data.join("wal"))?;
            assert_eq!(log.store_id(), STORE);
            assert_eq!(log.streams().collect::<Vec<_>>(), [TRIMMED, RESET]);
            for (stream, range) in [(TRIMMED, 10..end), (RESET, 500..501)] {
                assert_eq!(log.range(stream), range);
                let records = log.read(stream, range.start, range.end, usize::MAX)?;
                assert_eq!(records, range.map(|index| (index, payload(index).into())).collect::<Vec<_>>());
            }
            assert_eq!(log.state(TRIMMED), Some("state".into()));
            assert_eq!(log.read_sealed("snapshot")?, Some(payload(7).into()));
            log.append(TRIMMED, end, &payload(end))?;
            log.commit()?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_durable_file_tells_a_lost_last_write_from_a_torn_one() -> Result {
    crate::since("045c3594", async |data| {
        let directory = data.join("wal");
        // Zeroes the last group, and the marker behind it.
        for entry in directory.read_dir()? {
            let path = entry?.path();
            let mut bytes = std::fs::read(&path)?;
            if let Some(start) = bytes.windows(11).position(|window| window == b"record-199;") {
                bytes[start / 4096 * 4096..].fill(0);
                std::fs::write(path, bytes)?;
            }
        }
        assert!(Log::open(&directory).is_err_and(|error| error.is_corruption()));
        std::fs::remove_file(find_file(&directory, ".durable")?)?;
        assert_eq!(Log::open(&directory)?.state(TRIMMED), Some("replaced".into()));
        Ok(())
    })
    .await
}
