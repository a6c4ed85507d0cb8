//! The example on PostgreSQL:
//! `cargo test -p quorate-example-orders --features postgres -- --ignored postgres::`

use std::process::Stdio;

use quorate_postgres::sqlx::{self, PgPool};
use quorate_test_support::postgres::{Address, Server, url};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::assert_audited;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn each_order_is_charged_once_while_the_server_is_killed_replaced_and_restored_and_no_schema_is_left() {
    let (first, restored) = (Server::start(), Server::start());
    let (standby, address) = (first.standby(), Address::of(first.port).await);
    first.require_standby(true);
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-orders"));
    command.args(["--orders", "450", "--kills", "8", "--postgres", &url(address.port)]);
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let (mut lines, mut output) = (BufReader::new(child.stdout.take().unwrap()).lines(), String::new());
    while let Some(line) = lines.next_line().await.unwrap() {
        output += &format!("{line}\n");
        match output.matches("killed").count() {
            _ if !line.contains("killed") => {}
            1 => {
                first.kill();
                standby.promote();
                address.move_to(standby.port);
            }
            3 => {
                address.move_to(0);
                standby.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()");
                standby.dump_into(&restored, &[]);
                address.move_to(restored.port);
            }
            5 | 7 => {
                restored.kill();
                restored.restart();
            }
            _ => {}
        }
    }
    assert!(child.wait().await.unwrap().success(), "{output}");
    assert_audited(&output, 450, 8);
    let left = sqlx::query("SELECT FROM pg_namespace WHERE nspname LIKE 'orders%'");
    assert!(left.fetch_all(&PgPool::connect(&restored.url()).await.unwrap()).await.unwrap().is_empty());
}
