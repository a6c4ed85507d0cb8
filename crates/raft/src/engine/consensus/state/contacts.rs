//! What a node knows about its peers apart from the log. None of it is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{NodeId, StoreId, Time};

use crate::types::entry::Index;
use crate::types::envelope::{Hello, Profile};
use crate::types::error::Misconfiguration;
use crate::types::node_map::NodeMap;

#[derive(Clone, Debug, Default)]
pub(crate) struct Contacts {
    peers: NodeMap<Contact>,
    addresses: NodeMap<Address>,
    /// For peers with two addresses, a count of unanswered hellos that selects between them.
    attempts: BTreeMap<NodeId, u8>,
    /// The peers whose latest hello was of an older protocol.
    too_old: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Contact {
    pub(crate) store: StoreId,
    pub(crate) hello: Option<(Time, Hello)>,
    /// From the latest hello that had one.
    pub(crate) profile: Option<(Time, Profile)>,
}

#[derive(Clone, Debug, Default)]
struct Address {
    text: String,
    /// The version of the configuration that it came from.
    version: Index,
}

impl Contacts {
    pub(crate) fn get(&self, node: NodeId) -> Option<&Contact> {
        self.peers.get(node)
    }

    /// Notes a message from a peer. What another store of that node has said is forgotten.
    pub(crate) fn heard(&mut self, node: NodeId, store: StoreId) -> &mut Contact {
        let contact = bounded_entry(&mut self.peers, node);
        if contact.store != store {
            contact.hello = None;
            contact.profile = None;
        }
        contact.store = store;
        contact
    }

    pub(crate) fn hello_received(&mut self, node: NodeId, store: StoreId, hello: Hello, now: Time) {
        let contact = self.heard(node, store);
        if let Some(profile) = hello.profile {
            contact.profile = Some((now, profile));
        }
        contact.hello = Some((now, hello));
    }

    #[inline]
    pub(crate) fn is_too_old(&self, node: NodeId) -> bool {
        self.too_old.contains(&node)
    }

    pub(crate) fn set_too_old(&mut self, node: NodeId, is_too_old: bool) {
        if !is_too_old {
            self.too_old.remove(&node);
        } else if self.too_old.len() < CONTACTS_MAX {
            self.too_old.insert(node);
        }
    }

    pub(crate) fn address(&self, node: NodeId) -> &str {
        self.addresses.get(node).map_or("", |address| &address.text)
    }

    /// Returns whether the address changed. Replaying an old configuration does not change it.
    pub(crate) fn set_address(&mut self, node: NodeId, version: Index, address: &str) -> bool {
        let known = bounded_entry(&mut self.addresses, node);
        if address.is_empty() || version < known.version {
            return false;
        }
        let has_changed = known.text != address;
        *known = Address { text: address.to_owned(), version };
        has_changed
    }

    /// Counts a hello, and switches between the recorded and the configured address while none is answered.
    /// Otherwise wrong recorded addresses could leave no majority to correct them.
    pub(crate) fn alternate_address(&mut self, node: NodeId, configured: Option<&String>) -> Option<String> {
        let configured =
            configured.filter(|address| !address.is_empty() && *address != self.address(node))?;
        let attempts = self.attempts.entry(node).or_default();
        *attempts = (*attempts + 1) % (2 * HELLOS_PER_ADDRESS);
        match *attempts {
            0 => Some(self.address(node).to_owned()),
            HELLOS_PER_ADDRESS => Some(configured.clone()),
            _ => None,
        }
    }

    /// A peer has answered a hello, so the address in use gets a full turn again.
    pub(crate) fn address_works(&mut self, node: NodeId) {
        self.attempts.entry(node).and_modify(|attempts| *attempts -= *attempts % HELLOS_PER_ADDRESS);
    }

    /// Lets any configuration override the addresses that came from truncated entries.
    pub(crate) fn truncate(&mut self, from: Index) {
        for (_, address) in self.addresses.iter_mut() {
            if address.version >= from {
                address.version = 0;
            }
        }
    }
}

fn bounded_entry<T: Default>(map: &mut NodeMap<T>, node: NodeId) -> &mut T {
    map.make_room(node, CONTACTS_MAX);
    map.get_or_insert_with(node, T::default)
}

/// Recent signs of an operator's mistake.
#[derive(Clone, Debug, Default)]
pub(crate) struct Problems {
    latest: Option<(Time, Misconfiguration)>,
    emitted: Vec<(Time, Misconfiguration)>,
}

impl Problems {
    /// Returns whether to emit the problem now.
    pub(crate) fn note(&mut self, problem: &Misconfiguration, now: Time) -> bool {
        self.latest = Some((now, problem.clone()));
        self.emitted.retain(|(at, _)| now.since(*at) < REPEAT_AFTER);
        let emit = self.emitted.len() < EMITTED_MAX && self.emitted.iter().all(|(_, known)| known != problem);
        if emit {
            self.emitted.push((now, problem.clone()));
        }
        emit
    }

    /// A node that a leader contacts may have been added since it was told otherwise.
    pub(crate) fn leader_changed(&mut self, leader: Option<NodeId>) {
        self.latest.take_if(|(_, problem)| {
            leader.is_some() && matches!(problem, Misconfiguration::NotMember { .. })
        });
    }

    pub(crate) fn latest(&self, now: Time, window: Duration) -> Option<Misconfiguration> {
        self.latest.clone().filter(|(at, _)| now.since(*at) <= window).map(|(_, problem)| problem)
    }
}

const HELLOS_PER_ADDRESS: u8 = 10;
const CONTACTS_MAX: usize = 1024;
const EMITTED_MAX: usize = 16;
const REPEAT_AFTER: Duration = Duration::from_secs(30);
