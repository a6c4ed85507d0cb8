//! Fifty nodes watch each other under losses, pauses and a partition, and one of them crashes.
//!
//! `QUORATE_SEEDS=0..1000 cargo test --release -p quorate-failure-detector --test integration simulation:: -- --nocapture`

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use quorate_core::{BootId, Core, Liveness, NodeId, Rng, Time};
use quorate_failure_detector::protocol::{Heartbeat, Input, Output};
use quorate_failure_detector::{Config, Event as Opinion, Watcher};
use quorate_sim::links::{Partition, PartitionKind};
use quorate_sim::{Action, Event, Faults, Node, Run, Seeds, Violation, World};

struct Member {
    watcher: Watcher,
    boot: BootId,
    /// The recipients of its application messages, their interval, and the time of the next.
    friends: Vec<NodeId>,
    chat: Duration,
    next_chat: Time,
    to_send: Vec<NodeId>,
    /// The heartbeats sent, excluding those that messages replaced.
    heartbeats: u64,
    suspicions: u64,
}

#[derive(Clone, Debug)]
enum Message {
    Heartbeat(BootId, Heartbeat),
    Chat(BootId),
}

impl Node for Member {
    type Message = Message;
    type Task = ();

    fn handle(&mut self, now: Time, event: Event<Self>) {
        let input = match event {
            Event::Message { from, message: Message::Heartbeat(boot, heartbeat) } => {
                Input::Heartbeat { from, boot, heartbeat }
            }
            Event::Message { from, message: Message::Chat(boot) } => {
                Input::Traffic { from, boot: Some(boot), at: now }
            }
            _ => Input::Deadline,
        };
        // Handle the application's timer first. It wakes a driver like any other timer.
        if now >= self.next_chat {
            self.next_chat = now + self.chat;
            self.to_send.extend(&self.friends);
            for to in &self.friends {
                self.watcher.handle(now, Input::Sent { to: *to, at: now });
            }
        }
        self.watcher.handle(now, input);
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        if let Some(to) = self.to_send.pop() {
            return Some(Action::Send { to, message: Message::Chat(self.boot) });
        }
        loop {
            match self.watcher.poll()? {
                Output::Send { to, heartbeat } => {
                    self.heartbeats += 1;
                    return Some(Action::Send { to, message: Message::Heartbeat(self.boot, heartbeat) });
                }
                Output::Event(Opinion::Suspected { .. }) => self.suspicions += 1,
                _ => {}
            }
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.watcher.deadline().map(|deadline| deadline.min(self.next_chat))
    }

    fn fingerprint(&self) -> u64 {
        self.watcher.fingerprint()
    }
}

/// The pairs in which a node suspects a live peer or trusts a crashed one.
fn wrong(world: &World<Member>, down: Option<NodeId>) -> Vec<(NodeId, NodeId)> {
    let mistakes = |(id, member): (NodeId, &'_ Member)| {
        let mistaken = |other: &NodeId| member.watcher.is_suspected(*other) != (Some(*other) == down);
        member
            .watcher
            .peers()
            .map(|(other, _)| other)
            .filter(mistaken)
            .map(|other| (id, other))
            .collect::<Vec<_>>()
    };
    world.alive().flat_map(mistakes).collect()
}

/// Runs until each wrong pair has been right at least once, or until the time limit. Returns the pairs that
/// never were. Other pairs may have false positives meanwhile, if the config allows them.
fn agree(
    world: &mut World<Member>,
    down: Option<NodeId>,
    lasting: Duration,
) -> Result<Option<(NodeId, NodeId)>, Violation> {
    let limit = world.now() + lasting;
    let mut still = wrong(world, down);
    while !still.is_empty() && world.now() < limit {
        world.run_until(world.now() + ms(50))?;
        let now = wrong(world, down);
        still.retain(|pair| now.contains(pair));
    }
    Ok(still.first().copied())
}

/// A scheduled action on the cluster.
#[derive(Clone, Copy)]
enum Step {
    Pause(NodeId, Duration),
    Cut,
    Mend,
    Crash,
    /// This node has to suspect the one that crashed.
    Check(NodeId),
}

/// Totals: the crashes, the (watcher, crashed node) pairs checked, and the watchers and runs that missed the
/// bound.
#[derive(Default)]
struct Crashes {
    crashes: u64,
    watchers: u64,
    missed: BTreeMap<u64, Vec<NodeId>>,
    /// The heartbeats sent and the heartbeats due during the warm-up.
    heartbeats: (u64, u64),
}

/// The detection deadline: the bound, plus the last heartbeat's delay, plus the node's own pauses.
fn bound(crash: Time, within: Duration, pauses: &[(Time, Duration)]) -> Time {
    let mut bound = crash + within + DELAY_MAX;
    for (start, lasting) in pauses {
        let end = *start + *lasting;
        if *start < bound && end > crash {
            // A heartbeat that arrived just before a pause is processed after it.
            bound = bound.max(end + within + DELAY_MAX);
        }
    }
    bound
}

/// The cluster under test.
#[derive(Clone, Copy, PartialEq)]
enum Cluster {
    /// Fifty nodes after a warm-up of a few seconds.
    Large,
    /// Twelve nodes that target a false-positive rate and send messages. They warm up for the 300 heartbeats
    /// that are needed before messages replace heartbeats.
    WarmedUp,
}

fn cluster_of(run: &mut Run, nodes: u64, config: Config, chat: u64) -> World<Member> {
    World::new(&mut run.swarm, &run.trace, move |mut start| {
        let mut watcher =
            Watcher::new(start.node, config.clone(), start.now).expect("the configuration is good");
        for peer in (1..=nodes).filter(|peer| *peer != start.node.get()) {
            watcher.watch(start.now, NodeId::new(peer)).expect("there is room");
        }
        let friend = |ahead| NodeId::new((start.node.get() - 1 + ahead) % nodes + 1);
        let (friends, chat) = ([1, 2, nodes - 2, nodes - 1].map(friend).into(), ms(chat));
        let boot = BootId::new(start.rng.next_u64());
        let (next_chat, to_send) = (start.now + chat, Vec::new());
        Ok(Member { watcher, boot, friends, chat, next_chat, to_send, heartbeats: 0, suspicions: 0 })
    })
}

fn scenario(run: &mut Run, cluster: Cluster, outcome: &Mutex<Crashes>) -> Result<(), Violation> {
    let is_large = cluster == Cluster::Large;
    let nodes = run.swarm.pick("nodes", &[if is_large { 50 } else { 12 }]);
    let within = ms(3_000);
    let chats: &[_] = if is_large { &[u64::MAX, 150, 700] } else { &[150, 300] };
    let chat = run.swarm.pick("chat-ms", chats);
    let aims: &[_] = if is_large { &["detect-within", "mistakes"] } else { &["mistakes"] };
    let config = match run.swarm.pick("aim", aims) {
        "mistakes" => {
            Config { detection_max: within, ..Config::for_false_positives_per_hour(60.0).every(ms(500)) }
        }
        _ => Config::for_detection_within(within),
    };
    let calm = if is_large { WARM_UP } else { config.interval * 400 };
    let interval = config.interval;
    let mut world = cluster_of(run, nodes, config, chat);
    (1..=nodes).try_for_each(|id| world.add(id))?;
    let mut faults = Faults::none();
    faults.link.loss = 10_000;
    world.unleash(faults);
    world.run_until(Time::ZERO + calm)?;
    let sent = world.alive().map(|(_, member)| member.heartbeats).sum::<u64>();
    let due = nodes * (nodes - 1) * (1 + (calm.as_nanos() / interval.as_nanos()) as u64);

    // Inject pauses, some far longer than the bound, a partition, and a crash at a random time.
    let mut rng = Rng::from_seed(run.seed);
    let mut deeds = BTreeMap::new();
    let plan = |deeds: &mut BTreeMap<(Time, u64), Step>, at, deed| {
        let number = deeds.len() as u64;
        deeds.insert((at, number), deed)
    };
    let victim = NodeId::new(rng.range(1..nodes + 1));
    let mut pauses: BTreeMap<NodeId, Vec<(Time, Duration)>> = BTreeMap::new();
    for _ in 0..8 {
        let (node, at) =
            (NodeId::new(rng.range(1..nodes + 1)), Time::ZERO + calm + rng.duration(ms(0)..ms(16_000)));
        let lasting = rng.duration(ms(100)..ms(8_000));
        pauses.entry(node).or_default().push((at, lasting));
        plan(&mut deeds, at, Step::Pause(node, lasting));
    }
    pauses.values_mut().for_each(|pauses| pauses.sort());
    let cut = Time::ZERO + calm + rng.duration(ms(0)..ms(8_000));
    plan(&mut deeds, cut, Step::Cut);
    plan(&mut deeds, cut + ms(9_000), Step::Mend);
    let crash = Time::ZERO + calm + rng.duration(ms(0)..ms(20_000));
    plan(&mut deeds, crash, Step::Crash);
    for watcher in (1..=nodes).map(NodeId::new).filter(|node| *node != victim) {
        let at = bound(crash, within, pauses.get(&watcher).map_or(&[], Vec::as_slice));
        plan(&mut deeds, at, Step::Check(watcher));
    }
    let mut partition = None;
    let (mut missed, mut watchers) = (Vec::new(), 0);
    for ((at, _), deed) in deeds {
        world.run_until(at)?;
        match deed {
            Step::Pause(node, lasting) => world.pause(node, lasting),
            Step::Cut => {
                let all: Vec<_> = world.nodes().collect();
                partition = Some(world.cut(Partition::draw(PartitionKind::Halves, &all, &mut rng)));
            }
            Step::Mend => partition.into_iter().for_each(|number| world.heal_fault(number)),
            Step::Crash => world.crash(victim)?,
            Step::Check(node) => {
                watchers += 1;
                if world.node(node).is_some_and(|member| !member.watcher.is_suspected(victim)) {
                    missed.push(node);
                }
            }
        }
    }
    {
        let mut outcome = outcome.lock().expect("nobody panicked");
        outcome.crashes += 1;
        outcome.watchers += watchers;
        outcome.heartbeats.0 += sent;
        outcome.heartbeats.1 += due;
        if !missed.is_empty() {
            outcome.missed.insert(run.seed, missed);
        }
    }

    // After the network heals, each node trusts the live peers and suspects the crashed one.
    let settled = world.now().max(Time::ZERO + calm + ms(26_000)) + ms(4_000);
    world.run_until(settled)?;
    if let Some(who) = agree(&mut world, Some(victim), ms(4_000))? {
        return Err(Violation::new("no false suspicion is permanent", format!("{who:?}")));
    }
    // A restarted node is trusted again.
    world.start(victim)?;
    match agree(&mut world, None, ms(15_000))? {
        None => Ok(()),
        Some(who) => Err(Violation::new("who is back is trusted", format!("{victim}: {who:?}"))),
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn every_crash_is_detected_in_time_and_no_suspicion_is_permanent() {
    check(Cluster::Large);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn crashes_are_detected_when_messages_replace_heartbeats() {
    let (sent, due) = check(Cluster::WarmedUp);
    assert!(sent < due, "none was spared");
}

/// Runs the seeds, and returns the heartbeats sent and due during the warm-up.
fn check(cluster: Cluster) -> (u64, u64) {
    let seeds = Seeds::from_env(
        0..3,
        "cargo test --release -p quorate-failure-detector --test integration simulation::",
    )
    .expect("the environment names seeds");
    let outcome = Mutex::default();
    let summary =
        seeds.run(|run| scenario(run, cluster, &outcome)).unwrap_or_else(|failure| panic!("{failure}"));
    let Crashes { crashes, watchers, missed, heartbeats } = outcome.into_inner().expect("nobody panicked");
    println!(
        "crashes={crashes} watchers={watchers} missed={} heartbeats={} of {} events={} seeds={:?}",
        missed.len(),
        heartbeats.0,
        heartbeats.1,
        summary.events,
        seeds.range()
    );
    assert_eq!(crashes, summary.seeds);
    // In 99.9% of the runs, all nodes detect the crash in time. `QUORATE_SEED` replays one.
    assert!(
        missed.len() as u64 * 1_000 <= crashes,
        "{} of {crashes} runs missed the bound: {missed:?}",
        missed.len()
    );
    heartbeats
}

/// Nodes pause in turn for 20 ms to 20 s, under message loss.
fn pauses(run: &mut Run) -> Result<(), Violation> {
    let within = ms(3_000);
    // With a higher false-positive target, losses alone would cause some suspicions.
    let config = match run.swarm.pick("aim", &["detect-within", "mistakes"]) {
        "mistakes" => {
            Config { detection_max: within, ..Config::for_false_positives_per_hour(1.0).every(ms(500)) }
        }
        _ => Config::for_detection_within(within),
    };
    let chat = run.swarm.pick("chat-ms", &[u64::MAX, 150]);
    let mut world = cluster_of(run, 8, config, chat);
    (1..=8).try_for_each(|id| world.add(id))?;
    let mut faults = Faults::none();
    faults.link.loss = 10_000;
    world.unleash(faults);
    world.run_until(Time::ZERO + WARM_UP)?;
    let mut rng = Rng::from_seed(run.seed);
    for _ in 0..40 {
        let node = NodeId::new(rng.range(1..9));
        let lasting = if rng.chance(500_000) { ms(20)..ms(1_000) } else { ms(1_000)..ms(20_000) };
        let (lasting, rest) = (rng.duration(lasting), rng.duration(ms(3_100)..ms(4_000)));
        let suspicions = |world: &World<Member>| world.node(node).map(|member| member.suspicions);
        let before = suspicions(&world);
        world.pause(node, lasting);
        world.run_until(world.now() + lasting + rest)?;
        if suspicions(&world) != before {
            return Err(Violation::new(
                "a paused node suspects nobody for its own pause",
                format!("{node} did, after {lasting:?}"),
            ));
        }
    }
    Ok(())
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_paused_node_suspects_nobody_for_its_own_pause() {
    let seeds = Seeds::from_env(
        0..20,
        "cargo test --release -p quorate-failure-detector --test integration simulation::",
    )
    .expect("the environment names seeds");
    seeds.run(pauses).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_seed_replays_exactly() {
    let run = || {
        let outcome = Mutex::default();
        let run = Seeds::exactly(7..8, "").run(|run| scenario(run, Cluster::WarmedUp, &outcome));
        run.unwrap_or_else(|failure| panic!("{failure}"))
    };
    assert_eq!(run(), run());
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The warm-up period.
const WARM_UP: Duration = Duration::from_secs(12);
/// An upper bound on the network delay.
const DELAY_MAX: Duration = Duration::from_millis(2);
