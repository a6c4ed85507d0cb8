//! A `SerdeStateMachine` with one map.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join;
use quorate::Cluster;
use quorate::raft::Node;
use quorate::raft::client::Client;
use tokio::time::{Instant, sleep};

use super::admin;
use super::calls::{Sample, at_random, eventually, for_each, generators, key, repeat_until};
use super::table::{Interface, Size, Table, scales};
use crate::node::services::{Balances, Command};
use crate::node::{Nodes, Service};

pub(super) async fn rows(interface: Interface) {
    for scale in scales() {
        let mut table = Table::new(interface, vec![scale], Machine::start(interface, ENTRIES.1 * scale));
        table.row("machine/snapshot", ENTRIES, writes_during_snapshot).await;
        table.row("machine/command", ENTRIES, commands).await;
        table.row("machine/query", ENTRIES, queries).await;
        if interface == Interface::Remote {
            table.row("machine/restore", ENTRIES, restore).await;
            table.row("machine/restart", ENTRIES, restart).await;
        }
    }
}

struct Machine {
    client: Client<Balances>,
    embedded: Option<(Node<Balances>, Cluster)>,
    nodes: Nodes,
}

impl Machine {
    async fn start(interface: Interface, entries: usize) -> Self {
        let (nodes, embedded) = if interface == Interface::Embedded {
            let (nodes, cluster) = Nodes::embedded_service(Service::Machine).await;
            let node = cluster.raft("machine", Balances::default()).await.expect("the service starts");
            eventually(async || node.transfer_leadership(node.id()).await).await;
            (nodes, Some((node, cluster)))
        } else {
            (Nodes::start_service(Service::Machine), None)
        };
        nodes.ready().await;
        let client = connect(&nodes);
        for_each(0..entries / BATCH, 4, async |batch| {
            let accounts = (batch * BATCH..(batch + 1) * BATCH).map(|number| key("", number)).collect();
            client.propose(Command::Open { accounts }).await.expect("the command commits");
        })
        .await;
        Self { client, embedded, nodes }
    }

    /// Returns the number of entries.
    async fn deposit(&self, number: usize) -> usize {
        let command = Command::Deposit { account: key("", number), amount: 1 };
        match &self.embedded {
            Some((node, _)) => node.propose(command).await.expect("the command commits"),
            None => self.client.propose(command).await.expect("the command commits"),
        }
    }
}

fn connect(nodes: &Nodes) -> Client<Balances> {
    nodes.client().raft("machine").expect("a valid name")
}

/// One caller writes while the leader takes a snapshot.
async fn writes_during_snapshot(machine: &mut Machine, entries: usize) -> Sample {
    let admin = machine.client.admin();
    let leader = admin.members().await.expect("the cluster serves").leader.expect("it has a leader");
    let is_done = Cell::new(false);
    let snapshot = async {
        sleep(Duration::from_millis(20)).await;
        let start = Instant::now();
        admin.snapshot(leader).await.expect("the snapshot succeeds");
        is_done.set(true);
        start.elapsed()
    };
    let writes = repeat_until(
        generators(1),
        || is_done.get(),
        async |rng| {
            assert_eq!(machine.deposit(rng.index(entries)).await, entries);
        },
    );
    let (sample, time) = join(writes, snapshot).await;
    sample.with_time("time", time)
}

async fn commands(machine: &mut Machine, entries: usize) -> Sample {
    at_random(entries, async |number| assert_eq!(machine.deposit(number).await, entries)).await
}

async fn queries(machine: &mut Machine, entries: usize) -> Sample {
    at_random(entries, async |number| {
        let account = key("", number);
        let balance = match &machine.embedded {
            Some((node, _)) => node.read(move |state| state.balance(&account)).await.expect("it answers"),
            None => machine.client.query(account).await.expect("it answers"),
        };
        assert!(balance.is_some());
    })
    .await
}

async fn restore(machine: &mut Machine, entries: usize) -> Sample {
    let (sample, restored) = admin::back_up_and_restore(&machine.nodes, Service::Machine).await;
    check_entries(&restored, entries).await;
    sample
}

async fn restart(machine: &mut Machine, entries: usize) -> Sample {
    let sample = admin::restart(&mut machine.nodes).await;
    check_entries(&machine.nodes, entries).await;
    sample
}

async fn check_entries(nodes: &Nodes, entries: usize) {
    let found = connect(nodes).propose(Command::Open { accounts: Vec::new() }).await;
    assert_eq!(found.expect("the command commits"), entries);
}

const ENTRIES: Size = ("entries", 100_000);
const BATCH: usize = 5000;
