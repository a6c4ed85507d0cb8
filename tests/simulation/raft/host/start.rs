//! Starts a host from what a crash or the operator left it.

use std::collections::VecDeque;
use std::rc::Rc;

use quorate_core::{BootId, Time};
use quorate_raft::config::Draws;
use quorate_raft::engine::{Applier, Engine};
use quorate_raft::error::{Misconfiguration, StartError};
use quorate_raft::storage::Storage;
use quorate_sim::Violation;
use quorate_sim::node::Start;
use quorate_sim::traces::Trace;

use super::{Directory, Disk, Host, Machine, Options, Recovery, Shadow, Transfers, Uplink};
use crate::raft::Medium;
use crate::raft::machine::Registers;
use crate::raft::programs::Program;

impl Host {
    /// Starts a node, or restarts it from the state that its crash left.
    pub(crate) fn start(start: Start<Self>, options: &Rc<Options>, trace: &Trace) -> Result<Self, Violation> {
        let Start { node: id, life, now, previous, mut rng, allowance, wall, .. } = start;
        let damaged = |error| Violation::new("storage recovers", format!("n{id}: {error}"));
        let was_wiped = previous.as_ref().is_some_and(|previous| previous.wiped);
        let wipe = options.wipe.is_some_and(|(node, after)| node == id && now >= Time::ZERO + after);
        let mut deployment = options.deployment.borrow_mut();
        // Nodes that have heard of a cluster never form another, even if its only log is lost.
        let may_lose_disk = deployment.with_log.len() > 1;
        let mut wiped = was_wiped || (wipe && may_lose_disk && previous.is_some());
        let mut lost = previous.as_ref().map(|previous| previous.lost.clone()).unwrap_or_default();
        let held = previous.as_ref().map(|previous| previous.durable().clone());
        let mut database = None;
        let (mut opened, mut ledger) = match (deployment.disks.remove(&id), previous) {
            (Some(Directory { disk, database: replacement }), _) => {
                (wiped, database) = (true, replacement);
                (Medium::open(disk, options), None)
            }
            (None, Some(Self { disk: Disk { medium, ledger, .. }, application, .. }))
                if was_wiped || !wiped =>
            {
                database = application.machine().shared.crash(&mut rng);
                let rots = may_lose_disk && options.may_rot(id) && rng.chance(options.faults.disks.rot);
                (medium.crash(options, rots, &mut rng), Some(ledger))
            }
            _ => (Medium::create(options, &mut rng), None),
        };
        if opened.is_err() && options.has_rotted(id) {
            // The log has detected the corruption and refuses to open, so the operator supplies an empty
            // disk.
            trace.line(|| format!("n{id}        rotten    its disk is replaced"));
            (opened, ledger, database, wiped) = (Medium::create(options, &mut rng), None, None, true);
        }
        lost.extend(held.filter(|_| ledger.is_none()));
        let (mut medium, recovered) = opened.map_err(damaged)?;
        let (first, end) = (recovered.before_first.index + 1, recovered.last + 1);
        let entries = medium.storage.entries(first, end, usize::MAX).map_err(damaged)?;
        let shadow = Shadow::recovered(&recovered, &entries);
        let mut config = options.config.clone();
        config.node = id;
        options.features.configure(&mut config, &mut rng);
        if let Some(list) = deployment.edited_lists.get(&id) {
            config = config.members(list.iter().map(|id| (*id, "")));
        } else if id.get() <= options.nodes {
            config = config.members((1..=options.nodes).map(|id| (id, "")));
        }
        let boot = BootId::new(id.get() << 32 | life);
        drop(deployment);
        let mut program = options.program(id);
        let (store, seed) = (recovered.store, rng.next_u64());
        let registers = |program: Program| {
            Registers::new(
                options.padding(),
                options.features.is_on_disk(id),
                program.version(),
                database.clone(),
            )
        };
        let refused = |error: String| Violation::new("a node starts", format!("n{id}: {error}"));
        let (application, (raft, snapshots)) = loop {
            let mut applier = Applier::new(registers(program)).map_err(|error| refused(error.to_string()))?;
            let draws = Draws { boot, seed };
            match Engine::new(config.clone(), recovered.clone(), &medium.storage, &mut applier, draws, now) {
                Err(StartError::Misconfigured(Misconfiguration::ApplicationTooOld { .. }))
                    if program < Program::LATEST =>
                {
                    program = Program::LATEST;
                    options.deployment.borrow_mut().programs.insert(id, program);
                }
                started => break (Box::new(applier), started.map_err(|error| refused(error.to_string()))?),
            }
        };
        let mut deployment = options.deployment.borrow_mut();
        let run = deployment.versions_run.entry(id).or_default();
        *run = program.version().max(*run);
        drop(deployment);
        let resumed = Some(application.applied()).filter(|applied| applied.index > 0);
        let mut host = Self {
            id,
            raft,
            now,
            store,
            lost,
            uplink: Uplink::default(),
            open_requests: 0,
            succeeded: 0,
            inbox: Vec::new(),
            waking: false,
            disk: Disk::new(medium, shadow.clone(), snapshots),
            application,
            transfers: Transfers::default(),
            first_to_apply: resumed.unwrap_or_default().index.max(shadow.snapshot.index) + 1,
            wall,
            next_wall: now,
            was_asleep: false,
            machine: Machine::default(),
            applier: VecDeque::new(),
            applying: false,
            actions: VecDeque::new(),
            seen: Vec::new(),
            memory: shadow.clone(),
            recovery: ledger.map(|ledger| Recovery { ledger, recovered: shadow }),
            allowance,
            wiped,
            options: Rc::clone(options),
            rng,
            trace: trace.clone(),
        };
        if let Some(last) = resumed {
            host.restored(last);
            host.count("databases resumed");
        }
        host.drain();
        Ok(host)
    }
}
