//! Runs the example as a user would.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Stdio;

use quorate_cqrs::sqlite::rusqlite::Connection;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

#[cfg(feature = "postgres")]
mod postgres;
mod released;
mod servers;

fn orders(arguments: &str, data: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-orders"));
    command.args(arguments.split_whitespace()).arg("--data").arg(data).kill_on_drop(true);
    command
}

/// The standard output of a run that succeeds, or the standard error of one that fails.
async fn outcome(command: &mut Command) -> Result<String, String> {
    let output = command.output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn assert_audited(output: &str, orders: usize, kills: usize) {
    assert_eq!(output.matches("killed and restarted").count(), kills, "{output}");
    assert!(
        output.contains(&format!("{orders} orders, {orders} charges: each order was charged once")),
        "{output}"
    );
    assert_eq!(output.matches("view equals a rebuild").count(), 2, "{output}");
}

#[tokio::test]
async fn embedded_kills_lose_and_repeat_nothing_and_the_audit_would_notice() {
    let data = tempfile::tempdir().unwrap();
    let data = data.path();
    assert_audited(&outcome(&mut orders("--orders 200 --kills 4", data)).await.unwrap(), 200, 4);
    assert!(outcome(&mut orders("", data)).await.unwrap_err().contains("is not empty"));

    // The audit stops at its first finding, so damage what it checks last first.
    for (file, damage, finding) in [
        ("customers.db", "UPDATE customers SET paid_cents = paid_cents + 1", "the customers view differs"),
        ("orders.db", "DELETE FROM orders WHERE id = 'order-99'", "the orders view differs"),
        ("payments.db", "INSERT INTO charges SELECT * FROM charges LIMIT 1", "the charges differ"),
    ] {
        Connection::open(data.join(file)).unwrap().execute_batch(damage).unwrap();
        let error = outcome(&mut orders("audit", data)).await.unwrap_err();
        assert!(error.contains(finding), "{error}");
    }
}

#[tokio::test]
async fn the_service_answers_repeated_and_bad_requests() {
    let data = tempfile::tempdir().unwrap();
    let good = r#"{"order":"a.>","customer":"ada","cents":5}"#;
    for (request, reply) in [
        (good, r#"{"placed":{"order":"a.>","position":1}}"#),
        (good, r#"{"placed":{"order":"a.>","position":2}}"#),
        (&good.replace('5', "6"), "the order exists"),
        (&good.replace('5', "0"), "at least one cent"),
        (&good.replace("a.>", ""), "invalid `id`"),
        ("two pizzas", "rejected"),
    ] {
        let mut child =
            orders("run", data.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(request.as_bytes()).await.unwrap();
        let output = child.wait_with_output().await.unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && text.contains(reply), "{request}: {text}");
    }
    assert_audited(&outcome(&mut orders("audit", data.path())).await.unwrap(), 1, 0);
}
