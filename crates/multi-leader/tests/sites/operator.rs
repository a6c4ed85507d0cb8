//! An operator who restores, wipes and swaps disks, and disks that flip bits.
#![expect(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{NodeId, Rng, StoreId};
use quorate_multi_leader::{Config, change_conflicts};
use quorate_sim::{Swarm, Violation};
use quorate_storage::{SimulatedStorage, Storage, Write};

use super::Sites;
use super::disks::{CHANGES, LINKS, RECORDS, copy, entries, flip, flipped, foreign_cluster, open, restored};
use super::host::{replace_disk, site};

pub(super) struct Operator {
    pub(super) wipes: bool,
    pub(super) strangers: bool,
    pub(super) flips: bool,
    restores: bool,
    /// The sites that have lost writes with a disk.
    pub(super) rewound: BTreeSet<u64>,
    /// The site that runs on another cluster's disk, and its own disk.
    pub(super) stranger: Option<(u64, SimulatedStorage)>,
    copies: BTreeMap<u64, Vec<SimulatedStorage>>,
    configs: Vec<Config>,
    rng: Rng,
}

impl Operator {
    pub(super) fn draw(swarm: &mut Swarm, configs: Vec<Config>) -> Self {
        // A wiped site joins the first cluster that it meets, so it must not meet another cluster's site.
        let mistake = swarm.pick("mistake", &["none", "wipes", "strangers"]);
        Self {
            wipes: mistake == "wipes",
            strangers: mistake == "strangers",
            restores: swarm.chance("restores", 600_000),
            flips: swarm.chance("flips", 500_000),
            rewound: BTreeSet::new(),
            stranger: None,
            copies: BTreeMap::new(),
            configs,
            rng: swarm.rng().fork(),
        }
    }

    pub(super) fn step(&mut self, world: &mut Sites) -> Result<(), Violation> {
        let count = self.configs.len() as u64;
        let at = self.rng.range(1..count + 1);
        if self.stranger.as_ref().is_some_and(|(stranger, _)| *stranger == at) {
            return if self.rng.chance(500_000) { self.finish(world) } else { Ok(()) };
        }
        let disk = site(world, at).storage.clone();
        match self.rng.index(40) {
            0..6 if self.restores => self.copies.entry(at).or_default().push(copy(&disk)),
            6..9 => self.restore(world, at)?,
            9 if self.rng.chance(250_000) && self.stranger.is_none() => {
                (1..=count).try_for_each(|at| self.restore(world, at))?;
            }
            10 if self.wipes => {
                self.rewound.insert(at);
                replace_disk(world, at, SimulatedStorage::new(self.store()))?;
            }
            10..13 if self.strangers && self.stranger.is_none() => {
                let mut foreign = foreign_cluster(count).swap_remove(at as usize - 1);
                change_conflicts(&mut foreign, self.configs[0].conflicts.unwrap()).unwrap();
                self.stranger = Some((at, replace_disk(world, at, foreign)?));
            }
            13 => self.expect_refusal(at % count + 1, &disk, "node")?,
            14 if self.flips => self.flip_metadata(at, copy(&disk))?,
            15..19 if self.flips => self.flip(world, at, &disk)?,
            _ => {}
        }
        Ok(())
    }

    /// Returns its own disk to the site that runs on another cluster's.
    pub(super) fn finish(&mut self, world: &mut Sites) -> Result<(), Violation> {
        self.stranger.take().map_or(Ok(()), |(at, own)| replace_disk(world, at, own).map(drop))
    }

    fn store(&mut self) -> StoreId {
        StoreId::new(u128::from(self.rng.next_u64()) << 64 | u128::from(self.rng.next_u64()))
    }

    fn restore(&mut self, world: &mut Sites, at: u64) -> Result<(), Violation> {
        let store = self.store();
        let Some(copies) = self.copies.get(&at) else { return Ok(()) };
        let old = &copies[self.rng.index(copies.len())];
        let disk = if self.rng.chance(600_000) { copy(old) } else { restored(old, store) };
        self.rewound.insert(at);
        replace_disk(world, at, disk).map(drop)
    }

    fn flip(&mut self, world: &mut Sites, at: u64, disk: &SimulatedStorage) -> Result<(), Violation> {
        let keyspace = self.rng.index(LINKS as usize + 2).saturating_sub(1) as u32;
        let entries = entries(disk, keyspace);
        let Some(entry) = entries.get(self.rng.index(entries.len().max(1))) else { return Ok(()) };
        let (key_bits, value_bits) = (entry.0.len() * 8, entry.1.len() * 8);
        // A key that is corrupt in both its record and its index entry is lost without trace.
        let moves_records = at % 2 == 0;
        if keyspace == CHANGES && moves_records {
            return Ok(());
        }
        let in_key = self.rng.chance(400_000) && (keyspace != RECORDS || moves_records);
        let bit = if in_key { self.rng.index(key_bits) } else { key_bits + self.rng.index(value_bits) };
        flip(disk, keyspace, entry, bit);
        if self.rng.chance(250_000) {
            world.crash(NodeId::new(at))?;
            world.start(NodeId::new(at))?;
        }
        Ok(())
    }

    fn flip_metadata(&mut self, at: u64, mut disk: SimulatedStorage) -> Result<(), Violation> {
        let states = disk.recover().unwrap().states;
        let states: Vec<_> = states.into_iter().filter(|(name, _)| name.0 >> 8 == 2).collect();
        let Some((name, value)) = states.get(self.rng.index(states.len().max(1))) else { return Ok(()) };
        let value = flipped(value, self.rng.index(value.len() * 8));
        disk.write(&[Write::State { name: *name, value }]).unwrap();
        self.expect_refusal(at, &disk, "recovered")
    }

    fn expect_refusal(&self, at: u64, disk: &SimulatedStorage, field: &str) -> Result<(), Violation> {
        match open(self.configs[at as usize - 1].clone(), disk, 0) {
            Err(error) if error.field() == field => Ok(()),
            other => Err(Violation::new("wrong storage is refused", format!("{field}: {:?}", other.err()))),
        }
    }
}
