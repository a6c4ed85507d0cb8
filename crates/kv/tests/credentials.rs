//! What each level of client may do, over TLS.

use std::sync::Arc;
use std::time::Duration;

use quorate_kv::error::ClientError;
use quorate_kv::raft::client::{Client, ClientConfig, Servers};
use quorate_kv::raft::storage::Memory;
use quorate_kv::{Error, Handle, Kv, Limits, Member, ServerConfig, Store};
use quorate_net::tls::{Access, Secret, Tls};
use quorate_net::{ClusterId, Endpoint};

use crate::cluster::config_alone;

fn is_allowed<T>(result: Result<T, impl Into<Error>>) -> bool {
    match result.map_err(Into::into) {
        Err(Error::Client(ClientError::Denied(_))) => false,
        result => result.map(|_| true).unwrap(),
    }
}

#[tokio::test]
async fn each_level_allows_its_calls_and_no_more() {
    let (levels, text) =
        ([Access::Read, Access::Write, Access::Administer], |access: Access| access.to_string().repeat(8));
    let secret = |access| Secret::new(text(access)).unwrap();
    let all =
        levels.into_iter().fold(secret(Access::Member), |all, it| all.with_clients(it, text(it)).unwrap());
    let (name, tls) = (ClusterId::from_name("orders").unwrap(), Tls::with_secret(&all).unwrap());
    let endpoint = Arc::new(Endpoint::builder(name, 1.into()).bind_tls("127.0.0.1:0", &tls).await.unwrap());
    let (config, server) = (config_alone(1), ServerConfig::default().with_admin());
    let member = Member::start_with(config, Memory::new(1), endpoint.clone(), Store::in_memory(), server)
        .await
        .unwrap();
    for access in levels {
        let client = Endpoint::client_tls(name, &Tls::with_secret(&secret(access)).unwrap()).unwrap();
        let kv = Kv::connect(Arc::new(client), endpoint.local_addr()).unwrap();
        let mut watch = kv.watch("key").await.unwrap();
        member.put("key", "old").await.unwrap();
        assert!(is_allowed(watch.next().await) && is_allowed(kv.admin().health().await));
        assert_eq!(is_allowed(kv.put("key", "new").await), access >= Access::Write);
        assert_eq!(kv.get("key").await.unwrap().unwrap().value == "new", access >= Access::Write);
        let administers =
            [is_allowed(kv.set_limits(Limits::default()).await), is_allowed(kv.admin().snapshot(1).await)];
        assert_eq!(administers, [access == Access::Administer; 2]);
    }
}

#[tokio::test]
async fn a_lock_with_a_revoked_secret_is_refused() {
    let name = ClusterId::from_name("orders").unwrap();
    let members = || Secret::new("member".repeat(8)).unwrap();
    let start = async |secret: Secret, address: &str, log: Memory| {
        let tls = Tls::with_secret(&secret).unwrap();
        let endpoint = Arc::new(Endpoint::builder(name, 1.into()).bind_tls(address, &tls).await.unwrap());
        (Member::start(config_alone(1), log, endpoint.clone()).await.unwrap(), endpoint)
    };
    // Outgoing connections of other tests come from 127.0.0.1, so they cannot take the port.
    let any = if cfg!(target_os = "linux") { "127.0.0.78:0" } else { "127.0.0.1:0" };
    let log = Memory::new(1);
    let (member, endpoint) =
        start(members().with_clients(Access::Write, "client".repeat(8)).unwrap(), any, log.clone()).await;
    let address = endpoint.local_addr().to_owned();
    member.put("key", "").await.unwrap();

    let tls = Tls::with_secret(&Secret::new("client".repeat(8)).unwrap()).unwrap();
    let servers = Servers::from_seed(Arc::new(Endpoint::client_tls(name, &tls).unwrap()), &address).unwrap();
    let config = ClientConfig::default().with_timeout(Duration::from_secs(1));
    let kv = Kv::from(Client::with_config(servers, config).unwrap());
    kv.lock("lock", Duration::from_secs(5)).await.unwrap().release().await.unwrap();

    member.shutdown().await;
    endpoint.shutdown().await;
    let _running = start(members(), &address, log.crash()).await;
    let locked = tokio::time::timeout(Duration::from_secs(60), kv.lock("lock", Duration::from_secs(5))).await;
    let error = locked.unwrap().unwrap_err();
    assert!(
        matches!(&error, Error::Client(ClientError::Refused(cause)) if cause.contains("authentication")),
        "{error}"
    );
}
