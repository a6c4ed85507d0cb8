//! The seeded simulation: clients at all sites, crashes, network faults, slow links, wrong clocks, bit flips
//! and an operator who makes mistakes.

mod extremes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::Rng;
use quorate_multi_leader::protocol::{Node, Reply, Request};
use quorate_multi_leader::{Config, Conflicts, Context, Error, Event, Scope, Seen};
use quorate_sim::faults::{ClockPromise, DiskPromise};
use quorate_sim::{Faults, Promise, Run, Seeds, Swarm, Violation};

use self::extremes::Extremes;
use super::host::{Hardware, ask, merge_with, run_for, site};
use super::operator::Operator;
use super::{Sites, Topology, delete, put, seeds, sites, view, written};
use crate::world::{Book, book};

type View = BTreeMap<Bytes, Seen>;

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn sites_converge_under_faults() {
    seeds(0..200).check(|run| chaos(run, |_, _| {}));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn sites_converge_with_small_caps_wrong_dates_and_damage_beside_a_dead_site() {
    seeds(0..100).check(extreme_chaos);
}

#[test]
fn a_resynchronization_does_not_wait_at_each_of_many_corrupt_records() {
    Seeds::exactly(83..84, "cargo test").check(extreme_chaos);
}

#[test]
fn a_record_that_is_repaired_while_its_page_is_read_is_not_deleted() {
    Seeds::exactly(1965..1966, "cargo test").check(|run| chaos(run, |_, _| {}));
}

#[test]
fn overwriting_a_corrupt_record_during_catch_up_does_not_split_the_sites() {
    Seeds::exactly(10_767..10_768, "cargo test").check(|run| chaos(run, |_, _| {}));
}

#[test]
fn a_deleted_version_does_not_return_behind_the_cursor_of_a_resynchronization() {
    Seeds::exactly(4972..4973, "cargo test").check(|run| chaos(run, |_, _| {}));
}

#[test]
fn a_write_in_flight_during_the_repair_of_its_record_does_not_split_the_sites() {
    Seeds::exactly(22_145..22_146, "cargo test").check(|run| chaos(run, |_, _| {}));
}

#[test]
fn a_tombstone_evicted_ahead_of_a_resynchronization_still_reaches_further_sites() {
    Seeds::exactly(26_472..26_473, "cargo test").check(|run| chaos(run, |_, _| {}));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_seed_reproduces_its_trace() {
    seeds(0..4).check_twice(|run| chaos(run, |_, _| {}));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn an_origin_reused_after_a_restore_is_caught() {
    caught(|_, hardware| hardware.reuses_boot = true);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_version_vector_that_covers_unsent_records_is_caught() {
    caught(|book, _| {
        book.borrow_mut().tamper = Some(super::wire::truncate_changes);
    });
}

fn caught(plant: fn(&Book<Node>, &mut Hardware)) {
    let seeds = Seeds::exactly(0..100, "cargo test").with_shrink_runs(0);
    let failure = seeds.run(|run| chaos(run, plant)).expect_err("it is caught");
    println!("seed {}, {}", failure.seed, failure.violation);
}

fn chaos(run: &mut Run, plant: impl Fn(&Book<Node>, &mut Hardware)) -> Result<(), Violation> {
    chaos_with(run, None, plant)
}

fn extreme_chaos(run: &mut Run) -> Result<(), Violation> {
    let extremes = Extremes::draw(&mut run.swarm);
    chaos_with(run, Some(extremes), |_, _| {})
}

fn chaos_with(
    run: &mut Run,
    mut extremes: Option<Extremes>,
    plant: impl Fn(&Book<Node>, &mut Hardware),
) -> Result<(), Violation> {
    let (book, swarm) = (book(), &mut run.swarm);
    let configs = draw_configs(swarm);
    let (count, config) = (configs.len() as u64, configs[0].clone());
    let mut operator = Operator::draw(swarm, configs.clone());
    let jumps = swarm.chance("clock jumps", 400_000);
    let jump_max = Duration::from_secs(if jumps { 3600 } else { 0 });
    let clocks = ClockPromise { skew_max: Duration::from_millis(50), drift_ppm_max: 1000, jump_max };
    let disks = DiskPromise { stalls: true, ..DiskPromise::default() };
    let faults = Faults::draw_within(swarm, &Promise { clocks, disks, ..Promise::default() });
    let rate = swarm.pick("kbit/s", &[0, 0, 10_000, 500]);
    let mut clients = Clients { rng: swarm.rng().fork(), count, read: Context::default(), replies: 0 };

    let mut world = sites(run, count, &book, move |site| configs[site as usize - 1].clone())?;
    let hardware = std::rc::Rc::clone(&site(&world, 1).hardware);
    plant(&book, &mut hardware.borrow_mut());
    extremes.iter_mut().try_for_each(|extremes| extremes.begin(&mut world, count))?;
    if operator.strangers {
        // Only sites that have met can tell another cluster's site from a new one.
        run_for(&mut world, STEP)?;
    }
    hardware.borrow_mut().bits_per_second = (rate > 0).then_some(rate * 1000);
    world.unleash(faults);
    for step in 0..STEPS {
        let stranger = operator.stranger.as_ref().map(|(at, _)| *at);
        clients.step(&mut world, &book, step, stranger);
        extremes.iter_mut().try_for_each(|extremes| extremes.step(&mut world, count, stranger))?;
        run_for(&mut world, STEP)?;
        operator.step(&mut world)?;
    }
    operator.finish(&mut world)?;
    world.heal()?;
    hardware.borrow_mut().bits_per_second = None;

    let mut view = settle(&mut world, &book, &operator, count, config.idle)?;
    if let Some(extremes) = extremes.as_mut().filter(|_| count > 2) {
        extremes.damage_beside_a_dead_site(&mut world, &book, count, config.idle)?;
        operator.flips = true;
        view = settle(&mut world, &book, &operator, count, config.idle)?;
    }
    let jumps = jumps || extremes.is_some_and(|extremes| extremes.days > 0);
    let conflicts = config.conflicts.expect("each config names a policy");
    check_reads(&book, &view, conflicts)?;
    let is_ordered = matches!(conflicts, Conflicts::LastWriter) && !jumps;
    check_writes(&book, &view, &site(&world, 1).core.known(&Scope::everything()), &operator, is_ordered)
}

fn draw_configs(swarm: &mut Swarm) -> Vec<Config> {
    let count = swarm.pick("sites", &[2u64, 3, 3, 4, 5]);
    let topology = swarm.pick("topology", &[Topology::Mesh, Topology::Star, Topology::Ring, Topology::Line]);
    let removed_max = swarm.pick("removed", &[65_536, 4, 0]);
    let batch = swarm.pick("batch", &[256 << 10, 1024]);
    // The shorter it is, the sooner tombstones are evicted.
    let patience = Duration::from_millis(swarm.pick("patience", &[1000, 200, 20]));
    let conflicts = match swarm.pick("conflicts", &["last", "last", "last", "keep", "merge", "resolve"]) {
        "keep" => Conflicts::Keep,
        "merge" => Conflicts::Merge(greatest),
        "resolve" => Conflicts::Resolve(listed),
        _ => Conflicts::LastWriter,
    };
    let config = |site| Config {
        removed_max,
        batch_bytes_max: batch,
        idle: patience,
        resend_after: patience,
        drift_max: Duration::from_millis(110),
        ..topology.links(count, site).conflicts(conflicts)
    };
    (1..=count).map(config).collect()
}

fn greatest(one: &[u8], other: &[u8]) -> Bytes {
    Bytes::copy_from_slice(one.max(other))
}

/// Neither commutative nor idempotent: sites agree because they all give it the same values.
fn listed(_: &[u8], values: &[Bytes]) -> Bytes {
    values.join(&b',').into()
}

struct Clients {
    rng: Rng,
    count: u64,
    /// The last context read of [`KEPT`], at any site.
    read: Context,
    replies: usize,
}

impl Clients {
    /// Keys `once/N` are written at step N, and the even ones deleted later. All sites contend for
    /// `shared/N`.
    fn step(&mut self, world: &mut Sites, book: &Book<Node>, step: u64, stranger: Option<u64>) {
        for (_, request, reply, _) in &book.borrow().replies[self.replies..] {
            if let (Request::Read { key }, Ok(Reply::Read(seen))) = (request, reply) {
                self.read = if key == KEPT { seen.context.clone() } else { self.read.clone() };
            }
            self.replies += 1;
        }
        let read = |key: &str| Request::Read { key: key.to_owned().into() };
        let (once, seen) = (format!("once/{step}"), Some(Box::new(self.read.clone())));
        let value = if self.rng.chance(100_000) { "long".repeat(600) } else { step.to_string() };
        let mut sessions = vec![
            vec![put(&once, &value), read(&once)],
            vec![read(KEPT)],
            vec![Request::Write { key: KEPT.into(), value: Some(step.to_string().into()), seen }],
        ];
        if let Some(earlier) = step.checked_sub(DELETE_AFTER).filter(|earlier| earlier % 2 == 0) {
            let once = format!("once/{earlier}");
            sessions.push(vec![read(&once), delete(&once), read(&once)]);
        }
        for client in 0..2 {
            let shared = format!("shared/{}", self.rng.index(3));
            let deletes = self.rng.chance(300_000);
            sessions.push(vec![if deletes {
                delete(&shared)
            } else {
                put(&shared, &format!("{step}/{client}"))
            }]);
        }
        for session in sessions {
            let at = self.rng.range(1..self.count + 1);
            session
                .into_iter()
                .filter(|_| Some(at) != stranger)
                .for_each(|request| _ = ask(world, at, request));
        }
    }
}

/// Runs until all sites have the same writes and values. The operator intervenes where the docs say so.
fn settle(
    world: &mut Sites,
    book: &Book<Node>,
    operator: &Operator,
    count: u64,
    idle: Duration,
) -> Result<View, Violation> {
    let mut apart = String::new();
    for round in 0..40 {
        let events = book.borrow().events.len();
        run_for(world, (idle * 3).max(Duration::from_millis(50 << (round / 4).min(5))))?;
        let mut keys = written(book);
        keys.insert("foreign".into());
        for (at, event) in &book.borrow().events[events..] {
            match event {
                // Wiped sites that met only each other can form a cluster of their own.
                Event::Refused { from, .. } if operator.wipes => merge_with(world, at.get(), from.get()),
                Event::Damaged { key } => _ = keys.insert(key.clone()),
                Event::Oversized { key, .. } => {
                    ask(
                        world,
                        at.get(),
                        Request::Write { key: key.clone(), value: Some(ANEW.into()), seen: None },
                    );
                }
                _ => {}
            }
        }
        let known = |at| site(world, at).core.known(&Scope::everything());
        let is_even = (2..=count).all(|at| known(at) == known(1));
        let is_stuck = operator.flips && round % 8 == 7;
        if !is_even && !is_stuck {
            apart = format!("{:?}", (1..=count).map(known).collect::<Vec<_>>());
            continue;
        }
        let replies = book.borrow().replies.len();
        let views: Vec<View> =
            (1..=count).map(|at| view(world, book, at, &keys)).collect::<Result<_, _>>()?;
        let mut is_damaged = false;
        for (at, request, reply, _) in &book.borrow().replies[replies..] {
            if let (Request::Read { key }, Err(Error::Damaged)) = (request, reply) {
                (is_damaged, apart) = (true, format!("{key:?} is corrupt at {at}"));
                if is_stuck {
                    ask(
                        world,
                        at.get(),
                        Request::Write { key: key.clone(), value: Some(ANEW.into()), seen: None },
                    );
                }
            }
        }
        let values = |view: &View, key| view.get(key).map(|seen| seen.values.clone());
        match keys.iter().find(|key| views.iter().any(|view| values(view, *key) != values(&views[0], *key))) {
            None if is_even && !is_damaged => return Ok(views[0].clone()),
            Some(key) if !is_damaged => {
                apart = format!("{key:?}: {:?}", views.iter().map(|view| view.get(key)).collect::<Vec<_>>());
            }
            _ => {}
        }
    }
    Err(Violation::new("sites converge", apart))
}

fn check_reads(book: &Book<Node>, view: &View, conflicts: Conflicts) -> Result<(), Violation> {
    for (key, seen) in view {
        let expected = match conflicts {
            Conflicts::Merge(_) => seen.values.iter().max().cloned(),
            Conflicts::Resolve(_) if seen.values.len() > 1 => Some(listed(key, &seen.values)),
            _ => seen.values.last().cloned(),
        };
        if seen.value != expected || seen.values.len() > 1 && matches!(conflicts, Conflicts::LastWriter) {
            return Err(Violation::new("reads return the resolved value", format!("{key:?}: {seen:?}")));
        }
    }
    if view.contains_key(&b"foreign"[..]) {
        return Err(Violation::new("clusters stay apart", "a stranger's key was replicated"));
    }
    let is_genuine = |value: &Bytes| {
        value == ANEW
            || *value == "long".repeat(600)
            || value.iter().all(|byte| b"/0123456789".contains(byte))
    };
    for (_, request, reply, _) in &book.borrow().replies {
        if matches!(reply, Ok(Reply::Read(seen)) if !seen.values.iter().all(is_genuine)) {
            return Err(Violation::new("reads return written values", format!("{request:?}: {reply:?}")));
        }
    }
    Ok(())
}

/// Checks the keys that are written once. `known` covers the writes that have survived on any disk.
fn check_writes(
    book: &Book<Node>,
    view: &View,
    known: &VersionVector,
    operator: &Operator,
    is_ordered: bool,
) -> Result<(), Violation> {
    let book = book.borrow();
    let mut histories: BTreeMap<&Bytes, Vec<_>> = BTreeMap::new();
    // The keys whose only copy was corrupt.
    let mut excused = BTreeSet::new();
    for (at, request, reply, _) in &book.replies {
        let (Request::Write { key, .. } | Request::Read { key }) = request;
        histories.entry(key).or_default().push((at.get(), request, reply));
        if matches!(request, Request::Write { value: Some(value), .. } if value == ANEW) {
            excused.insert(key);
        }
    }
    excused.extend(book.events.iter().filter_map(|(_, event)| match event {
        Event::Mended { key, is_whole: false } => Some(key),
        _ => None,
    }));
    for (key, history) in
        histories.iter().filter(|(key, _)| key.starts_with(b"once/") && !excused.contains(*key))
    {
        let is_even = key.last().is_some_and(|digit| digit % 2 == 0);
        let mut writer = None;
        for (index, pair) in history.windows(2).enumerate() {
            let [(at, Request::Write { value, .. }, Ok(_)), (next, _, Ok(Reply::Read(seen)))] = pair else {
                continue;
            };
            if at != next || seen.context.versions.is_empty() {
                continue;
            }
            let survives = !operator.rewound.contains(at) || known.descends(&seen.context.versions);
            if value.is_some() {
                writer = Some((at, seen.context.latest));
                if !is_even && survives && view.get(*key).map(|seen| &seen.value) != Some(value) {
                    return Err(Violation::new("acknowledged writes are kept", format!("{key:?}")));
                }
                continue;
            }
            let saw_value = index > 0
                && matches!(history[index - 1], (reader, _, Ok(Reply::Read(seen))) if reader == *at && seen.value.is_some());
            // A restored disk can hold a put that no site had when the tombstone was evicted.
            let is_later = writer.is_some_and(|(writer, stamp)| {
                is_ordered && stamp < seen.context.latest && !operator.rewound.contains(writer)
            });
            if survives && (saw_value || is_later) && view.contains_key(*key) {
                return Err(Violation::new("deleted keys stay deleted", format!("{key:?}")));
            }
        }
    }
    let was_written = |(_, request, reply): &(_, &Request, &Result<_, _>)| {
        matches!(request, Request::Write { .. }) && reply.is_ok()
    };
    let is_kept = histories.get(&Bytes::from(KEPT)).is_some_and(|history| history.iter().any(was_written));
    if is_kept && operator.rewound.is_empty() && !view.contains_key(KEPT.as_bytes()) {
        return Err(Violation::new("acknowledged writes are kept", KEPT));
    }
    Ok(())
}

/// A key that is overwritten and never deleted.
const KEPT: &str = "kept";
/// The value that the operator writes over a record that cannot be repaired.
const ANEW: &str = "anew";
const STEPS: u64 = 40;
const STEP: Duration = Duration::from_millis(60);
/// Measured in steps.
const DELETE_AFTER: u64 = 6;
