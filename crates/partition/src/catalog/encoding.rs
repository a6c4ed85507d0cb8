//! The stored forms of a catalog and its commands.

use super::{Catalog, Change, Command, FIRST, Progress, ROLLING_BACK, SECOND, phase};
use crate::codec::{self, Reader, Writer};
use crate::{Error, Operation, PartitionId, PartitionMap, Plan, Step};

impl Catalog {
    fn write(&self, writer: &mut Writer) {
        self.map.write(writer);
        self.plan.write(writer);
        let Progress { done, bytes_done, cancelled, .. } = self.progress;
        writer.u64(self.revision).count(self.started).count(done).u64(bytes_done).u8(cancelled.into());
        if writer.is_extended() || self.carried + self.passed.len() + self.stuck.len() > 0 {
            writer.extended().count(self.carried).count(self.passed.len());
            self.passed.iter().for_each(|(index, new_id)| _ = writer.count(*index).u64(new_id.get()));
            writer.count(self.stuck.len());
            self.stuck.iter().for_each(|index| _ = writer.count(*index));
        }
        writer.count(self.running.len());
        for (index, step) in self.steps() {
            let new_id = if let Step::Split { right, .. } = step { right.id.get() } else { 0 };
            writer.count(index).u8(phase(step, &self.plan.operations()[index])).u64(new_id);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let map = PartitionMap::read(reader)?;
        let plan = Plan::read(reader)?;
        let revision = codec::counter(reader, "revision")?;
        let started = reader.u32()? as usize;
        let done = reader.u32()? as usize;
        let bytes_done = reader.u64()?;
        let cancelled = reader.flag("cancelled")?;
        let progress = Progress { done, bytes_done, cancelled, ..Progress::of(&plan) };
        Ok(Self { revision, plan, started, progress, ..Self::new(map) })
    }

    /// Derives the running steps from the map again, so that they cannot disagree with it.
    fn read_steps(&mut self, reader: &mut Reader<'_>, is_extended: bool) -> Result<(), Error> {
        if is_extended {
            self.carried = reader.u32()? as usize;
            self.passed = reader.list(|reader| Ok((reader.u32()? as usize, PartitionId::read(reader)?)))?;
            self.stuck = reader.list(|reader| Ok(reader.u32()? as usize))?;
        }
        let begun = self.started.saturating_add(self.carried);
        let total = self.progress.total;
        codec::check(self.progress.done <= begun && begun <= total, "started")?;
        codec::check(self.passed.keys().all(|index| *index < self.started), "started")?;
        for _ in 0..reader.count(13)? {
            let index = reader.u32()? as usize;
            let phase = reader.u8()?;
            let new_id = PartitionId::read(reader)?;
            let has_started = index < self.started || (self.submitted()..total).contains(&index);
            codec::check(has_started && !self.passed.contains_key(&index), "step")?;
            let operation = &self.plan.operations()[index];
            let map = &self.map;
            codec::check(!self.conflicts(operation), "step")?;
            let step = match (phase, operation.source().zip(operation.target())) {
                (FIRST, _) => Some(Step::first(operation, map, new_id)?),
                (SECOND, Some((from, _))) => {
                    let partition = operation.partitions()[0];
                    Some(Step::first(&Operation::RemoveReplica { partition, from }, map, new_id)?)
                }
                (ROLLING_BACK, _) => Step::first(operation, map, new_id)?.rollback(),
                _ => None,
            };
            codec::check(
                !matches!(operation, Operation::Split { .. }) || self.count_uses(new_id) == 0,
                "step",
            )?;
            self.running.insert(index, step.ok_or(codec::invalid("phase"))?);
        }
        codec::check(self.passed.values().all(|id| id.get() == 0 || self.count_uses(*id) == 1), "step")?;
        codec::check(self.stuck.iter().all(|index| self.running.contains_key(index)), "step")
    }

    fn count_uses(&self, id: PartitionId) -> usize {
        self.taken_ids().filter(|taken| *taken == id).count() + usize::from(self.map.get(id).is_some())
    }
}

codec::encoding!(Catalog, b'C', Self::read_steps, Self::encode);

impl Command {
    fn write(&self, writer: &mut Writer) {
        writer.u64(self.revision);
        match &self.change {
            Change::Submit(plan) => plan.write(writer.u8(0)),
            Change::StartNext => _ = writer.u8(1),
            Change::FinishStep(index) => _ = writer.u8(2).count(*index),
            Change::Cancel => _ = writer.u8(3),
            Change::Start(index) => _ = writer.extended().u8(4).count(*index),
            Change::SetAside(index) => _ = writer.extended().u8(5).count(*index),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let revision = reader.u64()?;
        let change = match reader.u8()? {
            0 => Change::Submit(Plan::read(reader)?),
            1 => Change::StartNext,
            2 => Change::FinishStep(reader.u32()? as usize),
            3 => Change::Cancel,
            4 => Change::Start(reader.u32()? as usize),
            5 => Change::SetAside(reader.u32()? as usize),
            _ => return Err(codec::invalid("command")),
        };
        Ok(Self { revision, change })
    }
}

codec::encoding!(Command, b'O');
