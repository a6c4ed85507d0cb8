//! Refuses addresses that the links cannot use, before they are committed.

use quorate_core::NodeId;

use super::Links;
use crate::types::config::Config;
use crate::types::error::UnusableAddress;
use crate::types::membership::Change;

/// Checks the list of a node with an empty storage.
pub(crate) fn check_config(links: &dyn Links, config: &Config) -> Result<(), UnusableAddress> {
    let peers = || config.addresses.keys().filter(|node| **node != config.node);
    // In a list without any address, the application supplies them, perhaps after the start.
    let has_addresses = config.addresses.values().any(|address| !address.is_empty());
    let is_unused = |node: NodeId, address: &str| match peers().next() {
        _ if address.is_empty() && (node == config.node || !has_addresses) => true,
        _ if node != config.node => links.knows_peer(node),
        // The peers are taken to know this node as it knows them.
        Some(_) => peers().all(|peer| links.knows_peer(*peer)),
        // A single node may list the address that it binds, with the port left to the system.
        None => address.ends_with(":0"),
    };
    let mut used = config.addresses.iter().filter(|(node, address)| !is_unused(**node, address));
    used.try_for_each(|(node, address)| check(links, *node, address))
}

/// Checks a change that is made on the node with this config. An address that moves a member is always used.
pub(crate) fn check_change(
    links: &dyn Links,
    config: &Config,
    change: &mut Change,
) -> Result<(), UnusableAddress> {
    let is_unused = |node| change.gives_role(node) && (node == config.node || links.knows_peer(node));
    let is_listed = |node| config.addresses.get(&node).is_some_and(|at| check(links, node, at).is_ok());
    let mut unaddressed = Vec::new();
    for (node, address) in change.addresses().filter(|(node, _)| !is_unused(*node)) {
        match check(links, node, address) {
            Err(entry) if address.is_empty() => {
                if !is_listed(node) {
                    unaddressed.push(entry);
                }
            }
            checked => checked?,
        }
    }
    change.refuse_if_new(unaddressed);
    Ok(())
}

fn check(links: &dyn Links, node: NodeId, address: &str) -> Result<(), UnusableAddress> {
    // The engine refuses an address that is not safe to log.
    if !crate::types::membership::is_valid_address(address) {
        return Ok(());
    }
    links.check_address(address).map_err(|reason| UnusableAddress {
        node,
        address: address.to_owned(),
        reason,
    })
}
