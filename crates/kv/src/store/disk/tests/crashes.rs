use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use redb::{BackendError, StorageBackend};

use super::layout::Redb;
use super::*;
use crate::store::buffer::Buffer;
use crate::store::row_key::RowKey;
use crate::store::rows::{self, Record};
use crate::types::wire;

#[derive(Clone, Debug)]
struct Device(Arc<Mutex<Contents>>);

#[derive(Debug)]
struct Contents {
    current: Vec<u8>,
    /// What a power loss would leave: some parts of the unsynced writes, and either length.
    survivor: Vec<u8>,
    syncs_left: usize,
    is_dirty: bool,
    rng: Rng,
}

impl crate::store::disk::blocks::Medium for Device {
    /// Unsynced writes stay in the cache.
    fn evict(&self, offset: u64, length: u64) {
        let Contents { current, survivor, is_dirty: false, .. } = &mut *self.0.lock().unwrap() else {
            return;
        };
        let range = offset as usize..(offset + length) as usize;
        current[range.clone()].copy_from_slice(&survivor[range]);
    }
}

impl StorageBackend for Device {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().unwrap().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(io::Read::read_exact(&mut &self.0.lock().unwrap().current[offset as usize..], out)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let Contents { current, survivor, rng, .. } = &mut *self.0.lock().unwrap();
        for bytes in [current, survivor].into_iter().take(1 + rng.index(2)) {
            bytes.truncate(length as usize);
            bytes.append(&mut vec![0; length as usize - bytes.len()]);
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let Contents { current, survivor, syncs_left, is_dirty, .. } = &mut *self.0.lock().unwrap();
        *syncs_left = syncs_left.checked_sub(1).ok_or_else(|| io::Error::other("no power"))?;
        survivor.clone_from(current);
        *is_dirty = false;
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let Contents { current, survivor, rng, is_dirty, .. } = &mut *self.0.lock().unwrap();
        *is_dirty = true;
        current[offset as usize..][..data.len()].copy_from_slice(data);
        let cut = rng.index(data.len());
        let part = [0..0, 0..cut, cut..data.len(), 0..data.len()][rng.index(4)].clone();
        survivor[offset as usize..][part.clone()].copy_from_slice(&data[part]);
        Ok(())
    }
}

#[test]
fn repeated_power_losses_keep_each_finished_write_and_raise_no_alarm() {
    for seed in seeds(1) {
        let mut model = Model::new(seed);
        drop(model.open());
        let mut image = fs::read(&model.path).unwrap();
        let mut digests = vec![0];
        for round in 0..12 {
            let damage = Damage::of(&model.path);
            let rng = &mut model.rng;
            let syncs_left = [rng.index(4), rng.index(32)][rng.index(3).min(1)];
            let contents = Contents {
                current: image.clone(),
                survivor: image,
                is_dirty: false,
                syncs_left,
                rng: rng.fork(),
            };
            let device = Device(Arc::new(Mutex::new(contents)));
            let mut run = || {
                let file = Redb::open(device.clone(), 1 << 16, &damage)?;
                assert!(digests.contains(&file.head()?.0));
                digests = vec![file.head()?.0];
                for _ in 0..3 {
                    file.verify().and_then(|()| file.blocks.scrub(usize::MAX))?;
                    assert!(!file.blocks.take_bad_page());
                    // The file grows beyond one group of pages, and shrinks.
                    let longest = [4000, 9000, 1 << 20][rng.index(3)];
                    let row = |key| (rows::key_row(&[key]), Some(vec![key; rng.index(longest)].into()));
                    // The power also fails while the file takes formats 3 and 4.
                    let format_3 = (round >= 2).then(|| (rows::VALUE_LOG.into(), Some(Bytes::new())));
                    let format_4 = (round >= 7).then(|| (rows::HEADS.into(), Some(Bytes::new())));
                    let formats = format_3.into_iter().chain(format_4);
                    let changes = Buffer::from_iter(formats.chain((1..5).map(row)));
                    let hashes = changes
                        .range(&[], rows::END)
                        .map(|(key, value)| rows::hash(key, value.as_ref().unwrap()));
                    digests.push(hashes.fold(0, u64::wrapping_add));
                    file.write(&changes, digests[1], None)?;
                    digests.remove(0);
                }
                io::Result::Ok(())
            };
            if let Err(error) = run() {
                assert_eq!(device.0.lock().unwrap().syncs_left, 0, "{error}");
            }
            damage.check().unwrap();
            image = std::mem::take(&mut device.0.lock().unwrap().survivor);
        }
    }
}

/// The old file does not change, so a crash before the rename leaves it and some part of the new one.
#[test]
fn an_interrupted_migration_starts_again() {
    let mut model = Model::new(1);
    drop(model.filled());
    let new = fs::read(&model.path).unwrap();
    let [partial, link] = ["partial", "link"].map(|it| model.path.with_extension(it));
    for length in [0, 5000, new.len() / 2, new.len()] {
        model.write_format_1();
        let old = fs::read(&model.path).unwrap();
        fs::write(&partial, &new[..length]).and_then(|()| fs::hard_link(&model.path, &link)).unwrap();
        model.compare(&model.open()).unwrap();
        assert!(!partial.exists() && fs::read(&link).unwrap() == old);
        fs::remove_file(&link).unwrap();
    }
}

#[test]
fn an_interrupted_repair_can_be_repeated() {
    let mut model = Model::new(1);
    drop(model.filled());
    let damaged = fs::read(&model.path).unwrap()[..9000].to_vec();
    let aside = model.path.with_extension("damaged-1");
    fs::write(&model.path, &damaged).unwrap();
    let snapshot = model.memory.snapshot();
    // During the restore, and before its commit.
    for length in [snapshot.len() / 2, snapshot.len()] {
        assert_eq!(model.open().machine.restore(&mut &snapshot[..length]).is_ok(), length == snapshot.len());
        assert!(is_corruption(&model.open().machine.checkpoint().unwrap_err()) && !aside.exists());
    }
    // Between the two renames.
    model.restore(&mut model.open()).unwrap();
    fs::rename(&model.path, model.path.with_extension("partial")).unwrap();
    let mut store = model.open();
    assert!(store.machine.is_at_known_path() && store.machine.checkpoint().unwrap().is_none());
    model.restore(&mut store).and_then(|()| model.compare(&store)).unwrap();
    assert!(fs::read(aside).unwrap() == damaged && !model.path.with_extension("damaged-2").exists());
}

#[test]
fn the_scrub_reads_past_the_cache_of_the_operating_system() {
    let mut model = Model::new(1);
    drop(model.filled());
    let image = fs::read(&model.path).unwrap();
    let contents = Contents {
        current: image.clone(),
        survivor: image,
        is_dirty: false,
        syncs_left: 99,
        rng: model.rng.fork(),
    };
    let device = Device(Arc::new(Mutex::new(contents)));
    let file = Redb::open(device.clone(), 1 << 20, &Damage::of(&model.path)).unwrap();
    device.0.lock().unwrap().survivor[3 * 4096..].fill(0);
    assert!(file.blocks.scrub(usize::MAX).unwrap() && file.blocks.take_bad_page());
}

#[test]
fn a_write_that_outgrows_the_cache_writes_each_leaf_once() {
    let model = Model::new(1);
    let file =
        Redb::open(Locked::exclusive(&model.path).unwrap(), 1 << 20, &Damage::of(&model.path)).unwrap();
    let rows = (0..250_u8).map(|key| (rows::key_row(&[key]), Some(vec![1; 8000].into())));
    let before = file.blocks.written_bytes();
    file.write(&Buffer::from_iter(rows), 0, None).unwrap();
    // Branches change, so those may be written again.
    let leaves = (file.blocks.written_bytes() - before) / 8192;
    assert!((250..350).contains(&leaves), "{leaves}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn power_losses_during_the_conversion_and_the_reclaiming_keep_each_finished_write() {
    for seed in seeds(1) {
        let mut model = Model::new(seed);
        drop(model.open());
        let rng = &mut model.rng;
        let mut image = fs::read(&model.path).unwrap();
        let mut stored = BTreeMap::<RowKey, Bytes>::new();
        let digest = |rows: &BTreeMap<RowKey, Bytes>| {
            rows.iter().map(|(key, value)| rows::hash(key, value)).fold(0, u64::wrapping_add)
        };
        for round in 0..16 {
            let damage = Damage::of(&model.path);
            let contents = Contents {
                current: image.clone(),
                survivor: image,
                is_dirty: false,
                syncs_left: if round < 2 { usize::MAX } else { rng.index(14) },
                rng: rng.fork(),
            };
            let device = Device(Arc::new(Mutex::new(contents)));
            let mut changes = BTreeMap::new();
            if round >= 2 {
                changes.insert(RowKey::from(rows::VALUE_LOG), Some(Bytes::new()));
            }
            if round >= 9 {
                changes.insert(RowKey::from(rows::HEADS), Some(Bytes::new()));
            }
            for _ in 0..if round < 2 { 600 } else { 30 * round } {
                let longest = if rng.index(20) == 0 { 9000 } else { 1500 };
                let value = Bytes::from(vec![1 + round as u8; 100 + rng.index(longest)]);
                let value = wire::encode(&Record { version: 1, value, ..Record::default() });
                let key = (rng.index(700) as u16).to_be_bytes();
                changes.insert(rows::key_row(&key), (rng.index(5) > 0).then_some(value));
            }
            let mut next = stored.clone();
            for (key, value) in changes.clone() {
                match value {
                    Some(value) => next.insert(key, value),
                    None => next.remove(&key),
                };
            }
            // With this cache, redb writes most pages twice.
            let written = Redb::open(device.clone(), 1 << 16, &damage)
                .and_then(|file| file.write(&Buffer::from_iter(changes), digest(&next), None));
            damage.check().unwrap();

            image = std::mem::take(&mut device.0.lock().unwrap().survivor);
            fs::write(&model.path, &image).unwrap();
            let found = examine(&model.path, true, &mut drop).unwrap();
            if written.is_ok() || found.digest != Some(digest(&stored)) {
                stored = next;
            }
            assert_eq!(found.digest, Some(digest(&stored)));
            assert!(found.format >= 3 || !stored.contains_key(rows::VALUE_LOG));
            assert!(found.format == 4 || !stored.contains_key(rows::HEADS));
            assert!(found.format < 4 || round >= 9);
        }
    }
}
