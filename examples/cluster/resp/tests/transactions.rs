use super::*;

/// Each case runs on a new connection. `|` separates commands, and the lines of the replies.
const CASES: &[(&str, &str)] = &[
    ("MULTI|SET a 1|INCR a|GET a|EXEC", "+OK|+QUEUED|+QUEUED|+QUEUED|*3|+OK|:2|$1|2"),
    ("MULTI|EXEC", "+OK|*0"),
    ("MULTI|SET a 9|DISCARD|GET a", "+OK|+QUEUED|+OK|$1|2"),
    ("MULTI|SET a 9|RESET|GET a", "+OK|+QUEUED|+RESET|$1|2"),
    ("MULTI|SET a 9", "+OK|+QUEUED"),
    ("EXEC|DISCARD|GET a", "-ERR EXEC without MULTI|-ERR DISCARD without MULTI|$1|2"),
    ("MULTI|MULTI|GET a|EXEC", "+OK|-ERR MULTI calls can not be nested|+QUEUED|*1|$1|2"),
    (
        "MULTI|SET a 9|GET|SET a 8|EXEC|GET a",
        "+OK|+QUEUED|-ERR wrong number of arguments for 'get' command|+QUEUED|\
         -EXECABORT Transaction discarded because of previous errors.|$1|2",
    ),
    (
        "MULTI|SET a 9|NOSUCH|EXEC|GET a",
        "+OK|+QUEUED|-ERR unknown command 'NOSUCH', with args beginning with: |\
         -EXECABORT Transaction discarded because of previous errors.|$1|2",
    ),
    (
        "MULTI|SET a 9|EXEC now|GET a",
        "+OK|+QUEUED|-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command|$1|2",
    ),
    (
        "MULTI|SET a x|INCR a|SET a y BAD|APPEND a z|EXEC",
        "+OK|+QUEUED|+QUEUED|+QUEUED|+QUEUED|*4|+OK|-ERR value is not an integer or out of range|-ERR syntax error|:2",
    ),
    (
        "MULTI|PING|MGET a b|ECHO e|UNWATCH|DEL a|SCAN 0|DBSIZE|EXEC",
        "+OK|+QUEUED|+QUEUED|+QUEUED|+QUEUED|+QUEUED|+QUEUED|+QUEUED|*7|+PONG|*2|$2|xz|$-1|$1|e|+OK|:1|*2|$1|0|*0|:0",
    ),
    ("TTL k|PTTL k|EXPIRE k 9|PERSIST k|EXPIRETIME k", ":-2|:-2|:0|:0|:-2"),
    ("SET k 1|TTL k|PERSIST k|PEXPIRETIME k", "+OK|:-1|:0|:-1"),
    ("SET k 1 EX 100|INCR k|APPEND k 0|SET k 1 KEEPTTL|TTL k|SET k 1|TTL k", "+OK|:2|:2|+OK|:100|+OK|:-1"),
    (
        "SETEX k 100 1|GETSET k 1|TTL k|PSETEX k 100000 1|TTL k|MSET k 1|TTL k",
        "+OK|$1|1|:-1|+OK|:100|+OK|:-1",
    ),
    ("SET k 2 NX PX 100000|TTL k|SET k 2 px 1 PX 100000 XX GET|TTL k|PERSIST k", "$-1|:-1|$1|1|:100|:1"),
    ("EXPIRE k 100 XX|EXPIRE k 100 GT|EXPIRE k 100 XX LT|EXPIRE k 100 LT|EXPIRE k 9 NX", ":0|:0|:0|:1|:0"),
    ("EXPIRE k 50 GT|PEXPIRE k 200000 gt xx|EXPIRE k 300 LT|TTL k", ":0|:1|:0|:200"),
    (
        "SET k 1 EXAT 9000000000|PEXPIRETIME k|PEXPIREAT k 9000000001500|EXPIRETIME k",
        "+OK|:9000000000000|:1|:9000000002",
    ),
    ("EXPIRE k 0|EXISTS k|SET k 1|EXPIREAT k -5|EXISTS k|SET k 1 PXAT 1|GET k", ":1|:0|+OK|:1|:0|+OK|$-1"),
    ("MULTI|INCR hits|EXPIRE hits 60 NX|TTL hits|EXEC", "+OK|+QUEUED|+QUEUED|+QUEUED|*3|:1|:1|:60"),
    (
        "SET k 1 EX|SET k 1 EX 1 PX 1|SET k 1 KEEPTTL EX 1",
        "-ERR syntax error|-ERR syntax error|-ERR syntax error",
    ),
    ("SET k 1 EX 1.5", "-ERR value is not an integer or out of range"),
    ("SET k 1 EX 0", "-ERR invalid expire time in 'set' command"),
    ("SET k 1 PX 9223372036854775807", "-ERR invalid expire time in 'set' command"),
    ("SETEX k -1 v", "-ERR invalid expire time in 'setex' command"),
    ("EXPIRE k 9223372036854776", "-ERR invalid expire time in 'expire' command"),
    ("PEXPIRE k 9223372036854775807", "-ERR invalid expire time in 'pexpire' command"),
    ("EXPIRE k 1 SOON", "-ERR Unsupported option SOON"),
    ("EXPIRE k 1 NX GT", "-ERR NX and XX, GT or LT options at the same time are not compatible"),
    ("EXPIRE k 1 LT GT", "-ERR GT and LT options at the same time are not compatible"),
];

impl Rig {
    async fn script(&self, commands: &str) -> String {
        self.line(&commands.replace('|', "\r\n")).await.trim_end_matches("\r\n").replace("\r\n", "|")
    }

    async fn check_cases(&self) {
        for (commands, expected) in CASES {
            assert_eq!(self.script(commands).await, *expected, "{commands}");
        }
    }
}

#[tokio::test]
async fn transactions_and_expiry_answer_as_redis_does() {
    let rig = rig().await;
    rig.backend.clock.store(1_700_000_000_000, Ordering::Relaxed);
    rig.check_cases().await;
}

#[tokio::test]
async fn a_refused_watch_discards_its_transaction() {
    let rig = rig().await;
    for start in ["WATCH k|MULTI", "WATCH|MULTI", "MULTI|WATCH k", "WATCH k|MULTI|UNWATCH"] {
        let reply = rig.script(&format!("{start}|SET k 1|EXEC|GET k|MULTI|EXEC")).await;
        assert!(reply.ends_with("because of previous errors.|$-1|+OK|*0"), "{reply}");
    }
    for end in ["UNWATCH", "RESET", "MULTI|DISCARD"] {
        assert!(rig.script(&format!("WATCH k|{end}|MULTI|SET k 1|EXEC")).await.ends_with("*1|+OK"));
    }
}

#[tokio::test]
async fn a_transaction_is_one_write_or_none() {
    let rig = rig().await;
    let reply = rig.script(&format!("MULTI|{}EXEC", "INCR n|GET n|".repeat(1500))).await;
    assert!(reply.ends_with(":1500|$4|1500"));
    assert_eq!(rig.backend.writes.load(Ordering::Relaxed), 1);
    let refused = Refused { outcome: Outcome::Unknown, obstacle: Obstacle::Busy, text: "why".into() };
    *rig.backend.refusal.lock().unwrap() = Some(refused);
    let reply = rig.script("MULTI|INCR n|EXEC").await;
    assert_eq!(reply, "+OK|+QUEUED|-UNKNOWN the transaction may have been applied, or may yet be: why");
}

#[tokio::test]
async fn an_oversized_transaction_applies_nothing() {
    let rig = rig().await;
    let half = array(&[b"SET", b"half", &vec![0; 600_000]]);
    let echo = array(&[b"ECHO", &vec![0; 600_000]]);
    let long_key = array(&[b"SET", &vec![0; 70_000], b"v"]);
    for (commands, error) in [
        (half.repeat(2), "the transaction exceeds 1048576 bytes or 65536 commands"),
        (echo.repeat(2), "the transaction exceeds"),
        (long_key, "key is larger"),
        (b"RAFT members\r\n".to_vec(), "Command not allowed inside a transaction"),
    ] {
        let request = [b"MULTI\r\nSET a 1\r\n", &commands[..], b"SET b 1\r\nEXEC\r\nDBSIZE\r\nQUIT\r\n"];
        let reply = rig.exchange(request.concat()).await;
        assert!(reply.contains(error) && reply.ends_with("previous errors.\r\n:0\r\n+OK\r\n"), "{reply}");
    }
    let mut transaction = transaction::Transaction::default();
    let queued = (0..).take_while(|_| transaction.push_op(Op::Clear) == Token::Simple("QUEUED")).count();
    assert_eq!((queued, transaction.finish().is_err()), (65_536, true));
}

mod servers {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    #[ignore = "needs redis-server"]
    async fn redis_gives_the_expected_replies() {
        // The server may bind the reserved port too, because neither socket listens yet.
        let port = tokio::net::TcpSocket::new_v4().unwrap();
        port.set_reuseaddr(true).unwrap();
        port.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (address, dir) = (port.local_addr().unwrap(), tempfile::tempdir().unwrap());
        let program = std::env::var_os("QUORATE_REDIS_SERVER").unwrap_or_else(|| "redis-server".into());
        let mut command = tokio::process::Command::new(program);
        command.args(["--bind", "127.0.0.1", "--save", "", "--logfile", "log", "--port"]);
        let _server =
            command.arg(address.port().to_string()).current_dir(&dir).kill_on_drop(true).spawn().unwrap();
        let listening = async {
            while TcpStream::connect(address).await.is_err() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), listening).await.expect("redis-server starts");
        Rig { address, ..rig().await }.check_cases().await;
    }
}
