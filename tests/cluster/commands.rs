//! Transactions and expiry on real clusters.

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, cmd, pipe};
use tokio::process::Command;
use tokio::time::timeout;

use super::{ClusterProcess, PATIENCE, ask, ports};

async fn connect(port: u16) -> MultiplexedConnection {
    let config = AsyncConnectionConfig::new().set_response_timeout(Some(PATIENCE));
    let config = config.set_connection_timeout(Some(PATIENCE));
    let client = Client::open(("127.0.0.1", port)).unwrap();
    client.get_multiplexed_async_connection_with_config(&config).await.unwrap()
}

async fn until(port: u16, request: &str, reply: &str) {
    let repeat = async { while ask(port, request).await != reply {} };
    timeout(PATIENCE, repeat).await.unwrap_or_else(|_| panic!("{request} never gives {reply}"));
}

async fn stop(cluster: ClusterProcess) {
    cluster.signal("TERM").await;
    let (code, lines, errors) = cluster.end().await;
    assert_eq!((code, &errors[..]), (Some(0), ""), "{lines:#?}");
}

#[tokio::test]
async fn concurrent_transactions_are_atomic() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = ClusterProcess::start(&[], dir.path());
    let ports = ports(&cluster.until("redis-cli -p ").await);
    let transfer = |port| async move {
        let mut connection = connect(port).await;
        for _ in 0..30 {
            let (mut write, mut read) = (pipe(), pipe());
            write.atomic().decr("from", 1).ignore().get("from").incr("to", 1);
            read.atomic().get("from").get("to");
            for transaction in [write, read] {
                let (from, to): (i64, i64) = transaction.query_async(&mut connection).await.unwrap();
                assert_eq!(from + to, 0);
            }
        }
    };
    tokio::join!(transfer(ports[0]), transfer(ports[1]), transfer(ports[2]));
    assert_eq!(ask(ports[0], "INCR to").await, ":91");
    stop(cluster).await;
}

#[tokio::test]
async fn keys_expire_on_all_nodes_are_freed_and_keep_their_deadline_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = ClusterProcess::start(&[], dir.path());
    let ports = ports(&cluster.until("redis-cli -p ").await);
    assert_eq!(ask(ports[0], "SET long value EX 1000").await, "+OK");
    let deadline = ask(ports[1], "PEXPIRETIME long").await;
    let left: i64 = ask(ports[2], "TTL long").await[1..].parse().unwrap();
    assert!((900..=1000).contains(&left), "{left}");

    assert_eq!(ask(ports[0], "PSETEX short 50 value").await, "+OK");
    until(ports[1], "EXISTS short", ":0").await;
    assert_eq!(ask(ports[2], "TTL short").await, ":-2");

    // INFO is local, so only the leader's sweep can free this key.
    assert_eq!(ask(ports[0], "SET unread value PX 50").await, "+OK");
    let (mut connection, mut info) = (connect(ports[0]).await, String::new());
    let freed = async {
        while !info.contains("keys=1,expires=1") {
            info = cmd("INFO").query_async(&mut connection).await.unwrap();
        }
    };
    timeout(PATIENCE, freed).await.expect("the key is freed");
    stop(cluster).await;

    let mut cluster = ClusterProcess::start(&[], dir.path());
    let ports = super::ports(&cluster.until("redis-cli -p ").await);
    assert_eq!(ask(ports[2], "PEXPIRETIME long").await, deadline);
    assert_eq!(ask(ports[2], "DBSIZE").await, ":1");
    stop(cluster).await;
}

#[tokio::test]
async fn the_quorum_store_refuses_transactions_and_expiry_without_effect() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = ClusterProcess::start(&["--store", "quorum"], dir.path());
    let port = ports(&cluster.until("redis-cli -p ").await)[0];
    let refused = pipe().atomic().set("a", 1).incr("strong:b", 1).exec_async(&mut connect(port).await).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("transactions require --store raft"), "{refused}");
    assert_eq!(ask(port, "SET kept value KEEPTTL").await, "+OK");
    for request in ["SET a 1 EX 9", "SET strong:b 1 NX PX 9", "SETEX a 9 1", "EXPIRE kept 0", "TTL kept"] {
        let reply = ask(port, request).await;
        assert!(reply.starts_with("-ERR expiry requires --store raft"), "{request}: {reply}");
    }
    assert_eq!(ask(port, "EXISTS a strong:b").await, ":0");
    assert_eq!(ask(port, "EXISTS kept").await, ":1");
    stop(cluster).await;
}

mod servers {
    use super::*;

    const PROGRAM: &str = "
import sys, redis
client = redis.Redis(host='127.0.0.1', port=int(sys.argv[1]))
print(client.pipeline().set('a', 1, ex=100).incr('a').get('a').expire('a', 50).ttl('a').execute())
print(len(client.pipeline().mset({'b': 1}).ping().execute()))
try:
    client.transaction(lambda pipeline: pipeline.set('a', 0), 'a')
except redis.ResponseError as error:
    print(str(error).split(';')[0], client.get('a'))
";

    #[tokio::test]
    #[ignore = "needs python3-redis"]
    async fn the_default_pipeline_of_redis_py_works() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = ClusterProcess::start(&[], dir.path());
        let port = ports(&cluster.until("redis-cli -p ").await)[0].to_string();
        let mut python = Command::new("/usr/bin/python3");
        let output = python.args(["-c", PROGRAM, &port]).kill_on_drop(true).output();
        let output = timeout(PATIENCE, output).await.unwrap().unwrap();
        let expected = "[True, 2, b'2', True, 50]\n2\nWATCH is not supported b'2'\n";
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
        stop(cluster).await;
    }
}
