//! Runs the program against three nodes on TCP, with a state machine that it does not know.

#![cfg(feature = "tls")]
#![expect(clippy::unwrap_used, reason = "a test helper panics as its test would")]

mod cluster;
mod disputes;
mod kv;
mod offline;
mod quorum;
mod sharded;

use std::path::Path;
use std::sync::Arc;

use quorate_net::Endpoint;
use quorate_net::tls::{ClusterNames, NodeNames, Secret, Tls, TlsConfig, TlsMaterial};
use quorate_raft::client::Server;
use quorate_raft::recovery::Backup;
use quorate_raft::state_machine::{Bytes, RestoreError};
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, StateMachine};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::Value;
use tokio::process::Command;

const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// Its snapshot takes several chunks, and its responses have no encoding.
struct Opaque;

impl StateMachine for Opaque {
    type Command = Bytes;
    type Response = fn();

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<fn()> {
        assert!(!batch.contains(&"poison".into()));
        vec![|| (); batch.len()]
    }

    fn snapshot(&self) -> Bytes {
        vec![7; 2 << 20].into()
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// Starts `count` nodes, of which the first `voters` form the cluster. Also returns their addresses.
async fn start(
    count: u64,
    voters: usize,
    tls: impl Fn(u64) -> Tls,
) -> (Vec<(Node<Opaque>, Server)>, Vec<String>) {
    let (mut endpoints, mut nodes) = (Vec::new(), Vec::new());
    for id in 1..=count {
        endpoints
            .push(Endpoint::builder(1.into(), id.into()).bind_tls("127.0.0.1:0", &tls(id)).await.unwrap());
    }
    let addresses = Vec::from_iter(endpoints.iter().map(|endpoint| endpoint.local_addr().to_owned()));
    for (id, endpoint) in (1u64..).zip(endpoints) {
        let config = Config::new(id).members((1u64..).zip(&addresses[..voters]));
        let node =
            Node::start(config, Memory::new(u128::from(id)), Opaque, Arc::new(endpoint)).await.unwrap();
        nodes.push((node.clone(), Server::admin_only(&node).unwrap()));
    }
    (nodes, addresses)
}

/// The exit status, the output and the errors.
async fn run(directory: &Path, arguments: &str) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-admin"));
    let output =
        command.env_clear().current_dir(directory).args(arguments.split(' ')).output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_command_works_with_a_secret() {
    let (nodes, addresses) = start(4, 3, |_| Tls::with_secret(&Secret::new(SECRET).unwrap()).unwrap()).await;
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("secret"), format!("{SECRET}\r\n")).unwrap();
    let run = async |command: &str| {
        run(directory.path(), &format!("{command} --seed {} --secret-file secret", addresses[1])).await
    };
    let json = async |command: &str| {
        let (status, output, _) = run(&format!("{command} --json")).await;
        (status, serde_json::from_str::<Value>(&output).unwrap())
    };

    let (status, table, errors) = run("members").await;
    assert!(
        status == 0 && table.starts_with("ID  ADDRESS") && table.contains(&addresses[2]),
        "{table}{errors}"
    );
    let (status, changed) = json(&format!("change --add-voter 4={} --remove 1", addresses[3])).await;
    assert_eq!(
        (status, &changed["members"][2]["id"], &changed["members"][2]["role"]),
        (0, &"4".into(), &"voter".into())
    );
    assert_eq!(json("transfer 4").await.1["leader"], "4");
    assert_eq!(nodes[3].0.status().leader, Some(4.into()));
    assert_eq!(json("snapshot").await.1["snapshots"][1]["index"], nodes[2].0.status().snapshot.index);
    let (_, written) = json("backup monday").await;
    assert_eq!(written["bytes"], Backup::load(directory.path().join("monday")).unwrap().to_bytes().len());
    assert_eq!(json("commit-version 0").await.1["application_version"], 0);
    let (_, health) = json("health").await;
    assert_eq!(health["healthy"], true, "{health}");

    for refused in ["backup monday", "transfer 9", "commit-version 1", "change --remove 2 --if-version 1"] {
        let (status, error) = json(refused).await;
        assert_eq!((status, &error["outcome"]), (1, &"not_done".into()), "{refused}");
    }
    for wrong in ["change", "change --set-address 2", "transfer x"] {
        let (status, error) = json(wrong).await;
        assert_eq!((run(wrong).await.0, status, &error["outcome"]), (2, 2, &"not_done".into()), "{wrong}");
    }
    assert_eq!(json("safe-to-stop 3 --wait 1m --reserve 1m").await.1["safe"], true);
    let (status, answer, _) = run("safe-to-stop 2").await;
    assert!(status == 1 && answer.contains("node 3 is about to stop"), "{answer}");
    let (status, _, errors) = run("members --service typo --timeout 3s").await;
    assert!(status == 1 && errors.contains("no service `typo`; correct --service"), "{errors}");
    let (status, _, errors) = run("remove-node 9").await;
    assert!(
        status == 1 && errors.contains("no `Cluster`") && errors.contains("upgrade it to 0.1.5"),
        "{errors}"
    );
    assert!(run("members --name other").await.2.contains("different cluster"));

    nodes[2].0.shutdown().await;
    let (status, table, _) = run("health").await;
    assert!(status == 1 && table.contains("shut down"), "{table}");
    std::fs::write(directory.path().join("secret"), SECRET.replace('0', "x")).unwrap();
    assert!(run("members").await.2.contains("different secrets"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_is_accepted_and_plain_tcp_is_told_why_not() {
    let (mut params, names) = (CertificateParams::default(), ClusterNames(1.into()));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let paths = ["certificate", "key", "roots"].map(|name| directory.path().join(name));
    let issue = |id: u64| {
        let key = KeyPair::generate().unwrap();
        let certificate =
            CertificateParams::new([names.name(id.into())]).unwrap().signed_by(&key, &ca).unwrap();
        paths
            .iter()
            .zip([certificate.pem(), key.serialize_pem(), ca.pem()])
            .for_each(|(path, pem)| std::fs::write(path, pem).unwrap());
        Tls::new(
            names,
            TlsMaterial::from_files(&paths[0], &paths[1], &paths[2]).unwrap(),
            TlsConfig::default(),
        )
        .unwrap()
    };
    let (_nodes, addresses) = start(1, 1, issue).await;
    issue(900);
    let members = format!("members --seed {}", addresses[0]);
    let with_certificate = format!("{members} --certificate certificate --key key --roots roots --id 900");
    assert_eq!(run(directory.path(), &with_certificate).await.0, 0);
    assert!(run(directory.path(), &members).await.2.contains("TLS"));
}
