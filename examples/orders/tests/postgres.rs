//! The example on PostgreSQL: `cargo test -p quorate-example-orders --features postgres -- --ignored postgres::`

use std::process::Stdio;

use quorate_postgres::sqlx::{self, PgPool};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::assert_audited;

#[path = "../../../crates/postgres/tests/server.rs"]
mod server;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn each_order_is_charged_once_while_the_server_is_killed_and_no_schema_is_left() {
    let server = server::Server::start();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-orders"));
    command.args(["--orders", "450", "--kills", "8", "--postgres", &server.url()]);
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let (mut lines, mut output) = (BufReader::new(child.stdout.take().unwrap()).lines(), String::new());
    while let Some(line) = lines.next_line().await.unwrap() {
        output += &format!("{line}\n");
        if line.contains("killed") && output.matches("killed").count() % 2 == 1 {
            server.kill();
            server.restart();
        }
    }
    assert!(child.wait().await.unwrap().success(), "{output}");
    assert_audited(&output, 450, 8);
    let left = sqlx::query("SELECT FROM pg_namespace WHERE nspname LIKE 'orders%'");
    assert!(left.fetch_all(&PgPool::connect(&server.url()).await.unwrap()).await.unwrap().is_empty());
}
