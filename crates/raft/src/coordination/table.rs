//! The replicated state: a queue of leased claims for each name.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::limits::CLAIMS_MAX;
use crate::client::Queryable;
use crate::node::feed::Source;
use crate::{ApplyContext, SerdeStateMachine};

/// The state machine of a [`Coordinator`](super::Coordinator). A node starts with the default.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LockTable {
    version: Version,
    /// No queue is empty. The first claim of each holds the lock.
    queues: BTreeMap<String, VecDeque<Claim>>,
    claims: usize,
    last_token: u64,
    handovers: u64,
    /// The replicated monotonic clock at the last command.
    now: Duration,
    /// No claim expires before this.
    next_expiry: Duration,
}

/// The layout of a snapshot. A later one fails to decode here.
#[derive(Debug, Default, Serialize, Deserialize)]
enum Version {
    #[default]
    V1,
}

#[derive(Debug, Serialize, Deserialize)]
struct Claim {
    id: u128,
    value: String,
    ttl: Duration,
    expires: Duration,
    /// Set once the claim holds the lock.
    token: Option<u64>,
}

/// A log entry. Repeating one is harmless, so retries need no session. Add variants at the end, and rename
/// nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Adds a claim, or renews it if it exists.
    Acquire {
        name: String,
        id: u128,
        value: String,
        ttl: Duration,
        wait: bool,
    },
    Renew {
        name: String,
        id: u128,
    },
    Release {
        name: String,
        id: u128,
    },
    /// Advances the clock.
    Tick,
}

/// The state of a claim after a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Held { token: u64 },
    Waiting,
    Absent,
    Full,
    NoClock,
}

/// The claim that holds a lock, for clients. Rename nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Held {
    pub(super) id: u128,
    value: String,
    token: u64,
}

/// The leader of an election, or the holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The value given to [`Coordinator::campaign`](super::Coordinator::campaign). It is empty for a lock.
    pub value: String,
    /// The holder's [fencing token](super::Lease::token).
    pub token: u64,
}

impl Held {
    pub(super) fn holder(self) -> Holder {
        Holder { value: self.value, token: self.token }
    }
}

impl Queryable for LockTable {
    type Query = String;
    type Answer = Option<Held>;

    fn query(&self, name: String) -> Option<Held> {
        self.held(&name)
    }
}

/// Each handover emits an event, with the lock's name as its key.
impl Source for LockTable {
    type Event = ();
}

impl LockTable {
    pub(super) fn holder(&self, name: &str) -> Option<Holder> {
        self.held(name).map(Held::holder)
    }

    fn held(&self, name: &str) -> Option<Held> {
        let claim = self.queues.get(name)?.front()?;
        Some(Held { id: claim.id, value: claim.value.clone(), token: claim.token? })
    }

    pub(super) fn is_held_by(&self, name: &str, id: u128) -> bool {
        self.queues.get(name).and_then(VecDeque::front).is_some_and(|claim| claim.id == id)
    }

    /// Counts the changes of holder.
    pub(super) fn handovers(&self) -> u64 {
        self.handovers
    }

    /// A lower bound on the time from the last command to the next expiry.
    pub(super) fn until_expiry(&self) -> Option<Duration> {
        (self.claims > 0).then(|| self.next_expiry.saturating_sub(self.now))
    }

    fn acquire(&mut self, name: &str, claim: Claim, wait: bool, context: &ApplyContext) -> Reply {
        match self.renew(name, claim.id) {
            Reply::Absent if !wait && self.queues.contains_key(name) => Reply::Absent,
            Reply::Absent if self.claims >= CLAIMS_MAX => Reply::Full,
            Reply::Absent => {
                let id = claim.id;
                self.claims += 1;
                self.next_expiry = self.next_expiry.min(claim.expires);
                self.queues.entry(name.to_owned()).or_default().push_back(claim);
                self.grant(name, context);
                self.renew(name, id)
            }
            reply => reply,
        }
    }

    fn renew(&mut self, name: &str, id: u128) -> Reply {
        let claim = self.queues.get_mut(name).and_then(|queue| queue.iter_mut().find(|claim| claim.id == id));
        let Some(claim) = claim else { return Reply::Absent };
        claim.expires = self.now.saturating_add(claim.ttl);
        claim.token.map_or(Reply::Waiting, |token| Reply::Held { token })
    }

    fn remove(&mut self, name: &str, is_gone: impl Fn(&Claim) -> bool, context: &ApplyContext) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        self.claims -= queue.len();
        queue.retain(|claim| !is_gone(claim));
        self.claims += queue.len();
        if queue.is_empty() {
            self.queues.remove(name);
            self.handovers += 1;
            Self::emit_keyed(context, name, &());
        }
        self.grant(name, context);
    }

    /// Gives the first claim a token, unless it has one.
    fn grant(&mut self, name: &str, context: &ApplyContext) {
        let first = self.queues.get_mut(name).and_then(VecDeque::front_mut);
        if let Some(claim) = first.filter(|claim| claim.token.is_none()) {
            self.last_token += 1;
            self.handovers += 1;
            Self::emit_keyed(context, name, &());
            claim.token = Some(self.last_token);
        }
    }

    fn expire(&mut self, context: &ApplyContext) {
        let now = self.now;
        let is_expired = |claim: &Claim| claim.expires <= now;
        let affected = self.queues.iter().filter(|(_, queue)| queue.iter().any(is_expired));
        for name in affected.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.remove(&name, is_expired, context);
        }
        let expiries = self.queues.values().flatten().map(|claim| claim.expires);
        self.next_expiry = expiries.min().unwrap_or(Duration::MAX);
    }
}

impl SerdeStateMachine for LockTable {
    type Command = Request;
    type Response = Reply;

    fn apply(&mut self, request: Request, context: &ApplyContext) -> Reply {
        let unix_time = context.time().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        if unix_time.is_zero() {
            return Reply::NoClock;
        }
        // A restore from a backup takes the counter back. The wall clock carries it past the forgotten
        // tokens.
        self.last_token = self.last_token.max(unix_time.as_micros() as u64);
        self.now = context.lease_clock();
        if self.next_expiry <= self.now {
            self.expire(context);
        }
        match request {
            Request::Acquire { name, id, value, ttl, wait } => {
                let expires = self.now.saturating_add(ttl);
                self.acquire(&name, Claim { id, value, ttl, expires, token: None }, wait, context)
            }
            Request::Renew { name, id } => self.renew(&name, id),
            Request::Release { name, id } => {
                self.remove(&name, |claim| claim.id == id, context);
                Reply::Absent
            }
            Request::Tick => Reply::Absent,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::StateMachine;
    use crate::state_machine::Command;
    use crate::types::typed::Typed;

    fn acquire(name: &str, id: u128, wait: bool) -> Request {
        Request::Acquire { name: name.into(), id, value: "v".into(), ttl: Duration::from_secs(5), wait }
    }

    /// The wall clock stands still, as it does after a leader whose clock was ahead.
    fn apply(table: &mut LockTable, request: Request, seconds: u64) -> Reply {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
        SerdeStateMachine::apply(table, request, &ApplyContext::new(1, time, Duration::from_secs(seconds)))
    }

    proptest! {
        #[test]
        fn a_lock_follows_a_plain_queue_across_snapshots(
            steps in proptest::collection::vec((0u8..6, 0u128..4, 0u64..3), 0..60),
        ) {
            let mut table = LockTable::default();
            let mut queue = Vec::<(u128, u64)>::new();
            let mut now = 0;
            let mut last = (None, 0);
            for (kind, id, pause) in steps {
                now += pause;
                queue.retain(|(_, expires)| *expires > now);
                let name = "a".to_owned();
                let place = queue.iter().position(|claim| claim.0 == id);
                match (kind, place) {
                    (0..=2, Some(place)) => queue[place].1 = now + 5,
                    (0, None) => queue.push((id, now + 5)),
                    (1, None) if queue.is_empty() => queue.push((id, now + 5)),
                    (3, Some(place)) => _ = queue.remove(place),
                    (4, _) => {
                        let snapshot = std::mem::take(&mut table).snapshot();
                        table.restore(snapshot).unwrap();
                    }
                    _ => {}
                }
                let request = match kind {
                    0 | 1 => acquire("a", id, kind == 0),
                    2 => Request::Renew { name, id },
                    3 => Request::Release { name, id },
                    _ => Request::Tick,
                };
                let reply = apply(&mut table, request, now);
                let first = queue.first().map(|claim| claim.0);
                let token = table.holder("a").map(|holder| holder.token);
                prop_assert_eq!((table.claims, token.is_some()), (queue.len(), first.is_some()));
                prop_assert!(first.is_none_or(|id| table.is_held_by("a", id)));
                prop_assert_eq!(matches!(reply, Reply::Held { .. }), kind < 3 && first == Some(id));
                prop_assert!(token.is_none_or(|token| token > last.1 || (token == last.1 && first == last.0)));
                last = (first, token.unwrap_or(last.1));
            }
        }
    }

    #[test]
    fn a_full_table_renews_and_refuses_new_claims() {
        let mut table = LockTable::default();
        (0..CLAIMS_MAX).for_each(|n| _ = apply(&mut table, acquire(&n.to_string(), 1, true), 0));
        assert_eq!(apply(&mut table, acquire("0", 2, true), 1), Reply::Full);
        assert_eq!(apply(&mut table, acquire("0", 1, true), 1), Reply::Held { token: 1_000_001 });
        assert_eq!(apply(&mut table, acquire("0", 2, true), 5), Reply::Waiting);
        assert_eq!((table.claims, table.queues.len()), (2, 1));
    }

    #[test]
    fn the_bincode_layouts_are_still_read() {
        let mut table = LockTable::default();
        apply(&mut table, acquire("a", 7, true), 2);
        let text = |byte| [1, 0, 0, 0, 0, 0, 0, 0, byte].to_vec();
        let number = |number: u64| number.to_le_bytes().to_vec();
        let seconds = |seconds| [number(seconds), vec![0; 4]].concat();
        let first_variant = vec![0; 4];
        let token = number(1_000_001);
        let claim = [7u128.to_le_bytes().to_vec(), text(b'v'), seconds(5)].concat();
        let request = [first_variant.clone(), text(b'a'), claim.clone(), vec![1]];
        let decoded = Typed::<Request>::decode(request.concat().into()).unwrap();
        assert_eq!(decoded.encode(), Typed(acquire("a", 7, true)).encode());
        let queues = [number(1), text(b'a'), number(1), claim, seconds(7), vec![1], token.clone()].concat();
        let snapshot = [first_variant, queues, number(1), token, number(1), seconds(2), seconds(7)];
        let mut restored = LockTable::default();
        restored.restore(snapshot.concat().into()).unwrap();
        assert_eq!(restored.snapshot(), table.snapshot());
    }

    #[test]
    fn the_stored_names_are_frozen() {
        let mut table = LockTable::default();
        let name = "a".to_owned();
        let id = 7;
        let requests = [
            acquire("a", id, true),
            Request::Renew { name: name.clone(), id },
            Request::Release { name, id },
            Request::Tick,
        ];
        let reply = apply(&mut table, requests[0].clone(), 2);
        let stored = crate::types::typed::encode(&(table, requests, reply)).unwrap();
        let frozen = b"\
            \xffQSD\x01\xfe\xfd\xff\xeb\xec\xe9\x07version\xe9\x02V1\xe9\x06queues\xecAa\xeb\xec\xe9\x02id\
            \x07\xe9\x05valueAv\xe9\x03ttl\xec\xe9\x04secs\x05\xe9\x05nanos\x00\xee\xe9\x07expires\xec\x86\
            \x07\x87\x00\xee\xe9\x05token\xe4bAB\x0f\xee\xee\xee\xe9\x06claims\x01\xe9\nlast_tokenbAB\x0f\
            \xe9\thandovers\x01\xe9\x03now\xec\x86\x02\x87\x00\xee\xe9\x0bnext_expiry\xec\x86\x07\x87\x00\
            \xee\xee\xeb\xed\xe9\x07Acquire\xec\xe9\x04nameAa\x83\x07\x84Av\x85\xec\x86\x05\x87\x00\xee\xe9\
            \x04wait\xe2\xee\xed\xe9\x05Renew\xec\x90Aa\x83\x07\xee\xed\xe9\x07Release\xec\x90Aa\x83\x07\xee\
            \xe9\x04Tick\xee\xed\xe9\x04Held\xec\x89bAB\x0f\xee\xee";
        assert_eq!(stored, frozen[..]);
    }
}
