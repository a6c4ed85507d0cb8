//! Locks from a client, on a second group of the application's transports.

use std::sync::Mutex;

use quorate_raft::client::CLIENT_PROTOCOL;
use quorate_raft::coordination::{Coordinator, LockClient};
use quorate_transport::{Body, Handler, Incoming, Message, NodeIdentity, Status, Transport};
use tokio::time::{Instant, timeout};

use super::*;

const TTL: Duration = Duration::from_secs(4);

#[tokio::test(start_paused = true)]
async fn clients_and_members_share_locks_and_elections() {
    let (mut cluster, mut members) = (CounterService::formed(|_, _| {}).await, Vec::new());
    for id in 1..=3 {
        let config = Config::new(id).members((1u64..).zip(SEED.split(','))).group(1);
        let member =
            Coordinator::start(config, Memory::new(u128::from(id) << 8), cluster.transports[&id].clone());
        members.push(member.await.map(|member| (member.node().serve().unwrap(), member)).unwrap());
    }
    let [one, two] = [100, 101].map(|id| LockClient::connect(cluster.join(id), SEED, 1).unwrap());
    let mut observer = two.observe("job");
    assert_eq!(observer.next().await, Ok(None));
    let first = one.campaign("job", "one", TTL).await.unwrap();
    assert_eq!(observer.next().await.unwrap().unwrap().value, "one");
    assert!(two.try_lock("job", TTL).await.unwrap().is_none());
    assert!(members[0].1.try_lock("job", TTL).await.unwrap().is_none());
    assert_eq!(cluster.client(102).propose(1).await, Ok(1));

    let leader = members[0].1.status().leader.unwrap().get();
    cluster.cut(leader, Cut::Both);
    assert!(timeout(3 * TTL, first.lost()).await.is_err());

    // This call finds the new leader, so that only the handover is timed.
    assert!(two.holder("job").await.unwrap().is_some());
    let waiting = tokio::spawn({
        let two = two.clone();
        async move { two.lock("job", TTL).await.unwrap() }
    });
    sleep(SECOND / 3).await;
    let (token, released) = (first.token(), Instant::now());
    first.release().await.unwrap();
    let second = waiting.await.unwrap();
    assert!(second.token() > token && released.elapsed() < SECOND / 10);
    assert_eq!(one.holder("job").await.unwrap().unwrap().token, second.token());

    cluster.cut(101, Cut::Both);
    let third = one.lock("job", TTL).await.unwrap();
    assert!(third.is_held() && !second.is_held());
}

/// A server that passes calls to node 9, and holds one for as long as `pause` says, even if it is cancelled.
struct Relay {
    transport: Arc<Faulty>,
    pause: Mutex<Duration>,
}

#[async_trait::async_trait]
impl Handler for Relay {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let (transport, pause) = (self.transport.clone(), std::mem::take(&mut *self.pause.lock().unwrap()));
        let relayed = tokio::spawn(async move {
            sleep(pause).await;
            transport.call(9.into(), Message::new(call.protocol, call.body)).await.unwrap()
        });
        Ok(relayed.await.unwrap().into())
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_leaves_no_claim_when_its_release_overtakes_it() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let config = Config::new(9).members([(9u64, "memory:9")]);
    let member = Coordinator::start(config, Memory::new(9), cluster.join(9)).await.unwrap();
    let _server = member.node().serve().unwrap();
    // Otherwise the client could still be retrying a request of its first call when the relay pauses.
    member.lock("job", TTL).await.unwrap().release().await.unwrap();
    let relay = Arc::new(Relay { transport: cluster.join(8), pause: Mutex::default() });
    let _registration = relay.transport.register(CLIENT_PROTOCOL, relay.clone()).unwrap();
    let locks = LockClient::connect(cluster.join(100), "memory:8", 0).unwrap();
    cluster.transports[&100].partition([9.into()]);
    locks.lock("job", TTL).await.unwrap().release().await.unwrap();
    sleep(SECOND / 10).await;
    *relay.pause.lock().unwrap() = SECOND;
    assert!(timeout(SECOND / 100, locks.lock("job", 100 * TTL)).await.is_err());
    sleep(TTL).await;
    assert_eq!(member.holder("job").await, Ok(None));
}
