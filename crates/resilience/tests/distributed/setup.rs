//! Configs, nodes that disagree, and bad input.

use std::sync::Arc;
use std::time::Duration;

use quorate_resilience::distributed::{Cause, Config, Handle, Limiters, PROTOCOL, StartError, Stop};
use quorate_resilience::rate_limit::Quota;
use quorate_transport::{CallError, ClusterId, MemoryNetwork, Message, StatusCode, Transport};

use super::{Fleet, KEY};

fn quota() -> Quota {
    Quota::per_second(1, 10).unwrap()
}

#[tokio::test(start_paused = true)]
async fn each_name_has_its_own_limits_and_one_config() {
    let fleet = Fleet::new(Quota::per_second(1, 1).unwrap());
    let limiters = fleet.limiters[0].limiters();
    fleet.limiters[0].check(KEY).await.unwrap();
    let again = limiters.limiter("api", fleet.limiters[0].quota()).unwrap();
    assert!(again.check(KEY).await.is_err());
    assert_eq!(limiters.limiter("api", quota()).unwrap_err().field(), "name");
    limiters.limiter("login", again.quota()).unwrap().check(KEY).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_owner_with_another_quota_grants_it_and_one_without_the_limiter_is_skipped() {
    let theirs = Quota::per_second(5, 500).unwrap();
    for (name, cause, expected) in
        [("api", Cause::OtherQuota(theirs), 20), ("other", Cause::UnknownLimiter, 10)]
    {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let start = |node: u64| Limiters::start(Arc::new(network.join(node.into())), [1, 2]).unwrap();
        let limiter = start(1).limiter("api", quota()).unwrap();
        let _owner = start(2).limiter(name, theirs).unwrap();
        let key = (0_u64..).find(|key| limiter.owner(key) == 2.into()).unwrap();
        let mut admitted = 0;
        for _ in 0..20 {
            admitted += u32::from(limiter.check(&key).await.is_ok());
        }
        assert_eq!(admitted, expected);
        assert_eq!(limiter.limiters().status().problems[0].cause, cause);
    }
}

#[tokio::test(start_paused = true)]
async fn bad_settings_and_requests_are_errors() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let transport = Arc::new(network.join(1.into()));
    assert!(matches!(Limiters::start(transport.clone(), 1..5_000_u64), Err(StartError::Config(_))));
    let limiters = Limiters::start(transport.clone(), [1]).unwrap();
    assert!(matches!(Limiters::start(transport, [1]), Err(StartError::Register(_))));

    let mut config = Config::new(quota());
    config.deadline = Duration::ZERO;
    assert_eq!(limiters.limiter("api", config).unwrap_err().field(), "deadline");

    let error = network.join(2.into()).call(1.into(), Message::new(PROTOCOL, "\x02")).await.unwrap_err();
    assert!(matches!(error, CallError::Remote(status) if status.code() == StatusCode::Rejected));
}

#[tokio::test(start_paused = true)]
async fn it_stops_with_its_transport() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let limiters = Limiters::start(Arc::new(network.join(1.into())), [1]).unwrap();
    let mut events = limiters.events();
    network.crash(1.into());
    assert!(matches!(limiters.stopped().await, Stop::TransportClosed));
    assert_eq!(limiters.health().unwrap_err().to_string(), "the transport has shut down");
    assert!(events.next().await.is_none());
}

#[cfg(feature = "serde")]
#[test]
fn a_config_loads_from_a_file() {
    let quota_line = "quota = { permits = 1, per = \"1s\", burst = 10 }";
    assert_eq!(toml::from_str::<Config>(quota_line).unwrap(), Config::new(quota()));
    let config: Config = toml::from_str(&format!("{quota_line}\ndeadline = \"250ms\"")).unwrap();
    assert_eq!(config.deadline, Duration::from_millis(250));
    assert!(toml::from_str::<Config>(&format!("{quota_line}\nmisspelt = 1")).is_err());
}

/// Nodes of different releases must agree on the owners.
#[tokio::test(start_paused = true)]
async fn keys_keep_their_owners() {
    let fleet = Fleet::new(quota());
    let owners = ["", "alice", "bob", "carol", "dave", "erin"].map(|key| fleet.limiters[0].owner(key).get());
    assert_eq!(owners, [5, 4, 2, 2, 5, 5]);
}
