//! Members that leave a causal group: retired, settled and dropped.

use std::collections::{BTreeMap, BTreeSet};

use quorate_clocks::delivery::{CausalConfig, CausalMessage, Received};
use quorate_clocks::vector::Retired;
use quorate_clocks::{CausalBuffer, Dot, Error, VersionVector};
use quorate_core::{Rng, StoreId};

fn actor(number: usize) -> StoreId {
    StoreId::new(number as u128 + 1)
}

fn buffer(number: usize) -> CausalBuffer<u64> {
    CausalBuffer::new(actor(number), CausalConfig::default()).expect("in range")
}

fn polled(buffer: &mut CausalBuffer<u64>) -> Vec<u64> {
    std::iter::from_fn(|| buffer.poll()).map(|message| message.payload).collect()
}

/// A run of broadcasts of one node, to be received by another.
fn broadcasts(count: u64) -> Vec<CausalMessage<u64>> {
    let mut sender = buffer(0);
    (1..=count).map(|payload| sender.broadcast(payload).expect("room")).collect()
}

fn vector(counts: &[(usize, u64)]) -> VersionVector {
    VersionVector::from_counts(counts.iter().map(|(number, count)| (actor(*number), *count))).expect("few")
}

#[test]
fn a_departed_actor_is_dropped_once_all_agree_on_its_count() {
    let (gone, mut a, mut b) = (actor(0), buffer(1), buffer(2));
    let last = broadcasts(2);
    a.receive(last[0].clone()).expect("room");
    a.receive(last[1].clone()).expect("room");
    assert_eq!(polled(&mut a), [1, 2]);
    b.receive(last[0].clone()).expect("room");
    assert_eq!(polled(&mut b), [1]);
    assert_eq!((a.retire(gone), b.retire(gone)), (Ok(2), Ok(1)));
    // A message that depends on the last broadcast, and is delayed for long.
    let late = a.broadcast(7).expect("room");
    let mut retired = Retired::new();
    assert_eq!(retired.settle([a.delivered(), b.delivered()]), Ok(0), "one lacks the last");
    b.receive(last[1].clone()).expect("still under way");
    assert_eq!(retired.settle([a.delivered(), b.delivered()]), Ok(0), "not polled");
    assert_eq!(polled(&mut b), [2]);
    assert_eq!(retired.settle([a.delivered(), b.delivered()]), Ok(1));
    assert_eq!((a.compact(&retired), b.compact(&retired)), (Ok(1), Ok(1)));
    assert!(a.delivered().get(gone) == 0 && a.retired().contains(gone) && a.delivered().len() == 1);
    // A dependency on the dropped actor counts as met, its own messages are not delivered again, and a vector
    // that has it as active is too old.
    assert_eq!(b.receive(late).expect("room"), Received::Ready);
    assert_eq!(polled(&mut b), [7]);
    let refused = b.receive(last[1].clone()).expect_err("dropped").error;
    assert_eq!(refused, Error::Retired { actor: gone });
    assert_eq!(b.advance(&vector(&[(0, 2), (1, 5)]), &Retired::new()), Err(Error::Retired { actor: gone }));
    assert_eq!(b.delivered().get(actor(1)), 1);
    // After a restart, the buffer gets the list again.
    let mut resumed = CausalBuffer::<u64>::resume(actor(2), b.delivered().clone(), CausalConfig::default())
        .expect("in range");
    assert_eq!(resumed.compact(&retired), Ok(0));
    assert!(resumed.receive(last[0].clone()).is_err());
    // The actor that left cannot broadcast once it has the list.
    let mut left =
        CausalBuffer::<u64>::resume(gone, vector(&[(0, 2)]), CausalConfig::default()).expect("in range");
    left.retire(gone).expect("room");
    assert_eq!(left.broadcast(1).map_err(Error::from), Err(Error::Retired { actor: gone }));
    left.compact(&retired).expect("nothing held");
    assert_eq!(left.broadcast(1).map_err(Error::from), Err(Error::Retired { actor: gone }));
}

#[test]
fn a_state_transfer_includes_retired_and_dropped_actors() {
    let (gone, mut a, mut b) = (actor(0), buffer(1), buffer(2));
    for member in [&mut a, &mut b] {
        member.receive(broadcasts(1)[0].clone()).expect("room");
        assert_eq!((polled(member), member.retire(gone)), (vec![1], Ok(1)));
    }
    let late = b.broadcast(7).expect("room");
    let mut retired = Retired::new();
    assert_eq!(retired.settle([a.delivered(), b.delivered()]), Ok(1));
    assert_eq!((a.compact(&retired), a.retire(actor(3))), (Ok(1), Ok(0)));
    // Without the list, the new node waits for messages that no member has any more.
    for (listed, received) in [(true, Received::Ready), (false, Received::Waiting)] {
        let (mut new, none) = (buffer(4), Retired::new());
        new.advance(a.delivered(), if listed { a.retired() } else { &none }).expect("room");
        assert_eq!(new.receive(late.clone()).expect("room"), received);
    }
    // An actor that was retired meanwhile learns of it.
    let mut left = buffer(3);
    left.advance(a.delivered(), a.retired()).expect("room");
    assert_eq!(left.broadcast(1).map_err(Error::from), Err(Error::Retired { actor: actor(3) }));
}

#[test]
fn an_actor_is_dropped_only_when_its_ready_messages_were_polled() {
    let (gone, mut a, mut b) = (actor(0), buffer(1), buffer(2));
    let messages = broadcasts(1);
    for member in [&mut a, &mut b] {
        member.receive(messages[0].clone()).expect("room");
        member.retire(gone).expect("room");
    }
    let in_use = Error::ActorInUse { actor: gone };
    assert_eq!((a.freeze().err(), polled(&mut a)), (Some(in_use), vec![1]));
    let mut retired = Retired::new();
    retired.settle([a.freeze().expect("polled")]).expect("few");
    assert_eq!((b.compact(&retired), polled(&mut b), b.compact(&retired)), (Err(in_use), vec![1], Ok(1)));
}

#[test]
fn dropping_an_actor_releases_messages_blocked_by_a_forged_clock() {
    let (gone, mut receiver) = (actor(0), buffer(1));
    receiver.retire(gone).expect("room");
    let mut retired = Retired::new();
    retired.settle([receiver.delivered()]).expect("few");
    // Nine were never sent.
    let forged = CausalMessage::new(actor(2), vector(&[(0, 9), (2, 1)]), 7).expect("counts itself");
    assert_eq!(receiver.receive(forged).expect("room"), Received::Waiting);
    assert_eq!(receiver.compact(&retired), Ok(1));
    assert_eq!((polled(&mut receiver), receiver.waiting()), (vec![7], 0));
    assert!(receiver.missing().is_empty());
}

/// Its second broadcast was lost in the crash, and the third reached one member.
#[test]
fn waiting_messages_do_not_keep_a_crashed_member_in_the_group() {
    let (gone, mut a, mut b) = (actor(0), buffer(1), buffer(2));
    let messages = broadcasts(3);
    for member in [&mut a, &mut b] {
        member.receive(messages[0].clone()).expect("room");
        assert_eq!((polled(member), member.retire(gone)), (vec![1], Ok(1)));
    }
    assert_eq!(b.receive(messages[2].clone()).expect("room"), Received::Waiting);
    let mut retired = Retired::new();
    assert_eq!(retired.settle([a.delivered(), b.delivered()]), Ok(1));
    assert_eq!((a.compact(&retired), b.compact(&retired), b.waiting()), (Ok(1), Ok(1), 0));
}

/// Its last broadcast reaches one member after all have reported their counts for it.
#[test]
fn a_frozen_member_rejects_messages_of_departed_actors() {
    let (gone, mut a, mut b) = (actor(0), buffer(1), buffer(2));
    let messages = broadcasts(2);
    for member in [&mut a, &mut b] {
        member.receive(messages[0].clone()).expect("room");
        assert_eq!((polled(member), member.retire(gone)), (vec![1], Ok(1)));
    }
    let mut retired = Retired::new();
    assert_eq!(retired.settle([a.freeze().expect("polled"), b.freeze().expect("polled")]), Ok(1));
    let refused = Error::Retired { actor: gone };
    assert_eq!(b.receive(messages[1].clone()).map_err(|refused| refused.error), Err(refused));
    assert_eq!(b.advance(&vector(&[(0, 2)]), &Retired::new()), Err(refused));
    // Other actors continue, and their dependencies on it are still awaited.
    let other = buffer(3).broadcast(7).expect("room");
    assert_eq!(b.receive(other).expect("room"), Received::Ready);
    // The list omits the actor, because some members had more. Its messages are accepted again.
    assert_eq!(a.compact(&Retired::new()), Ok(0));
    assert_eq!(a.receive(messages[1].clone()).expect("thawed"), Received::Ready);
    assert_eq!(b.compact(&retired), Ok(1));
}

#[test]
fn a_returning_member_adopts_the_state_of_a_peer() {
    let (gone, mut a, mut b, mut away) = (actor(0), buffer(1), buffer(2), buffer(3));
    let messages = broadcasts(5);
    for (member, count) in [(&mut a, 5), (&mut b, 5), (&mut away, 3)] {
        messages[..count].iter().for_each(|message| _ = member.receive(message.clone()).expect("room"));
        assert_eq!(polled(member).len(), count);
    }
    // This member has a broadcast in flight, and holds the last broadcast of the one that left.
    let own = away.broadcast(9).expect("room");
    assert_eq!(away.receive(messages[4].clone()).expect("room"), Received::Waiting);
    a.retire(gone).expect("room");
    b.retire(gone).expect("room");
    let late = b.broadcast(7).expect("room");
    let mut retired = Retired::new();
    assert_eq!(retired.settle([a.freeze().expect("polled"), b.freeze().expect("polled")]), Ok(1));
    assert_eq!(a.compact(&retired), Ok(1));
    assert_eq!(away.compact(a.retired()), Err(Error::Retired { actor: gone }));
    away.advance(a.delivered(), a.retired()).expect("behind");
    assert_eq!((away.waiting(), away.delivered().get(gone), away.retired()), (0, 0, &retired));
    assert_eq!(away.receive(late).expect("room"), Received::Ready);
    assert!(away.broadcast(10).expect("room").dot() > own.dot());
    // A member that has delivered a message that the others never will cannot adopt their state.
    let mut beyond = buffer(4);
    beyond.advance(&vector(&[(0, 6)]), &Retired::new()).expect("room");
    assert_eq!(beyond.advance(a.delivered(), a.retired()), Err(Error::Retired { actor: gone }));
}

struct Member {
    buffer: CausalBuffer<u64>,
    // The delivered dots in order, including those from a state transfer.
    delivered: Vec<Dot>,
    given: BTreeSet<Dot>,
    round: Round,
}

/// A member's progress in dropping departed actors.
enum Round {
    Running,
    Frozen(Box<VersionVector>),
    Compacted,
}

impl Member {
    fn new(number: usize) -> Self {
        Self { buffer: buffer(number), delivered: Vec::new(), given: BTreeSet::new(), round: Round::Running }
    }

    fn has(&self) -> BTreeSet<Dot> {
        self.given.iter().chain(&self.delivered).copied().collect()
    }

    fn take(&mut self, message: &CausalMessage<u64>) {
        match self.buffer.receive(message.clone()) {
            Ok(_) | Err(quorate_clocks::delivery::Refused { error: Error::Retired { .. }, .. }) => {}
            Err(refused) => panic!("{refused}"),
        }
    }

    fn freeze(&mut self) {
        self.poll();
        self.round = Round::Frozen(Box::new(self.buffer.freeze().expect("polled").clone()));
    }

    fn poll(&mut self) {
        self.delivered.extend(std::iter::from_fn(|| self.buffer.poll()).map(|message| message.dot()));
    }
}

/// Members crash, and their last broadcasts arrive late, at some members or at none.
struct Group {
    members: BTreeMap<usize, Member>,
    left: Vec<usize>,
    sent: BTreeMap<Dot, (CausalMessage<u64>, BTreeSet<Dot>)>,
    flying: Vec<(usize, Dot)>,
    list: Option<Retired>,
    next: usize,
}

impl Group {
    fn new(members: usize) -> Self {
        let of = |number| (number, Member::new(number));
        let (left, sent, flying) = (Vec::new(), BTreeMap::new(), Vec::new());
        Self { members: (0..members).map(of).collect(), left, sent, flying, list: None, next: members }
    }

    fn step(&mut self, rng: &mut Rng) {
        let mut any = || *self.members.keys().nth(rng.index(self.members.len())).expect("some are left");
        let (at, other) = (any(), any());
        match rng.index(16) {
            0..4 => self.broadcast(at),
            4..10 if !self.flying.is_empty() => {
                let (to, dot) = self.flying.swap_remove(rng.index(self.flying.len()));
                // Some are lost.
                if let Some(member) = self.members.get_mut(&to).filter(|_| rng.chance(900_000)) {
                    member.take(&self.sent[&dot].0);
                }
            }
            10 => self.members.get_mut(&at).expect("a member").poll(),
            11 if self.members.len() > 2 && rng.chance(200_000) => {
                self.members.remove(&at);
                self.left.push(at);
            }
            12 => self.retire(at),
            13 => self.bring(at, other),
            14 if self.members.len() < 7 && rng.chance(100_000) => self.join(at),
            _ => self.round(at),
        }
    }

    fn broadcast(&mut self, at: usize) {
        let member = self.members.get_mut(&at).expect("a member");
        let message = member.buffer.broadcast(0).expect("room");
        let dot = message.dot();
        self.sent.insert(dot, (message, member.has()));
        member.delivered.push(dot);
        self.flying.extend(self.members.keys().map(|to| (*to, dot)));
    }

    fn retire(&mut self, at: usize) {
        let member = self.members.get_mut(&at).expect("a member");
        self.left.iter().for_each(|left| _ = member.buffer.retire(actor(*left)).expect("room"));
    }

    /// Transfers one member's delivered state to another.
    fn bring(&mut self, at: usize, from: usize) {
        let has = self.members[&from].has();
        let member = self.members.get_mut(&at).expect("a member");
        has.iter().for_each(|dot| member.take(&self.sent[dot].0));
    }

    fn join(&mut self, from: usize) {
        let (mut new, peer) = (Member::new(self.next), &self.members[&from]);
        new.buffer.advance(peer.buffer.delivered(), peer.buffer.retired()).expect("new");
        new.given = peer.has();
        if self.members.values().any(|member| !matches!(member.round, Round::Running)) {
            new.freeze();
        }
        self.members.insert(self.next, new);
        self.next += 1;
    }

    /// Advances a member by one step in the round that drops departed actors.
    fn round(&mut self, at: usize) {
        let member = self.members.get_mut(&at).expect("a member");
        match (&member.round, &self.list) {
            (Round::Running, None) => member.freeze(),
            (Round::Frozen(_), Some(list)) => {
                member.poll();
                member.buffer.compact(list).expect("frozen since");
                member.round = Round::Compacted;
            }
            _ => {}
        }
        let members = || self.members.values();
        let handed_in = members().filter_map(|member| match &member.round {
            Round::Frozen(delivered) => Some(&**delivered),
            _ => None,
        });
        if self.list.is_none() && handed_in.clone().count() == self.members.len() {
            let mut list = Retired::new();
            members().for_each(|member| _ = list.merge(member.buffer.retired()).expect("of one group"));
            list.settle(handed_in).expect("few");
            self.list = Some(list);
        } else if members().all(|member| matches!(member.round, Round::Compacted)) {
            self.members.values_mut().for_each(|member| member.round = Round::Running);
            self.list = None;
        }
    }
}

#[test]
fn members_agree_on_deliveries_under_any_crashes() {
    let mut dropped = 0;
    for seed in 0..100 {
        println!("seed {seed}");
        let mut rng = Rng::from_seed(seed);
        let mut group = Group::new(3 + rng.index(3));
        (0..600).for_each(|_| group.step(&mut rng));
        // Drop the messages in flight, and synchronize all members.
        group.flying.clear();
        let members: Vec<usize> = group.members.keys().copied().collect();
        for _ in 0..6 {
            for at in &members {
                group.retire(*at);
                group.round(*at);
            }
            for (at, from) in members.iter().flat_map(|at| members.iter().map(move |from| (*at, *from))) {
                group.bring(at, from);
                group.members.get_mut(&at).expect("a member").poll();
            }
        }
        let has = group.members[&members[0]].has();
        for member in group.members.values() {
            assert_eq!((member.has(), member.buffer.waiting()), (has.clone(), 0));
            assert_eq!(member.buffer.retired().len(), group.left.len());
            for (place, dot) in member.delivered.iter().enumerate() {
                let causes = &group.sent[dot].1;
                assert!(member.delivered[place..].iter().all(|later| !causes.contains(later)));
            }
        }
        dropped += group.left.len();
    }
    assert!(dropped > 100, "{dropped} have left");
}
