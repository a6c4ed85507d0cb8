//! One etcd member with users or TLS.

use std::process::Command;
use std::time::Duration;

use quorate_discovery::Discovery;
use quorate_discovery::etcd::Etcd;
use quorate_discovery::etcd::etcd_client::{Client, ConnectOptions};
use quorate_test_support::port::Port;
use tempfile::TempDir;
use tokio::time::timeout;

use super::Process;
use crate::support::{TTL, expect, expect_no_change, instance};

struct Member {
    process: Option<Process>,
    command: Command,
    url: String,
    ports: [Port; 2],
    _directory: TempDir,
}

impl Member {
    async fn start(scheme: &str, files: &[(&str, String)], arguments: &[&str]) -> Self {
        let (directory, ports) = (tempfile::tempdir().unwrap(), [Port::reserve(), Port::reserve()]);
        files.iter().for_each(|(name, text)| std::fs::write(directory.path().join(name), text).unwrap());
        let (url, peer) =
            (format!("{scheme}://{}", ports[0].address), format!("http://{}", ports[1].address));
        let mut command = Command::new(std::env::var_os("QUORATE_ETCD").unwrap_or_else(|| "etcd".into()));
        command
            .current_dir(&directory)
            .args(arguments)
            .args(["--initial-cluster", &format!("default={peer}")]);
        command.args([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &peer,
            "--bcrypt-cost=4",
        ]);
        command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        let mut member = Self { process: None, command, url, ports, _directory: directory };
        member.restart().await;
        member
    }

    async fn restart(&mut self) {
        self.process = None;
        self.process = Some(Process::start(&mut self.command, self.ports[0].address).await);
    }

    async fn connect(&self, options: ConnectOptions) -> Client {
        Client::connect([&self.url], Some(options)).await.unwrap()
    }

    /// Turns authentication on, and invalidates a client's token in each way that there is.
    async fn outlive_tokens(mut self, options: ConnectOptions) {
        let mut admin = self.connect(options.clone()).await;
        admin.user_add("root", "secret", None).await.unwrap();
        admin.role_add("root").await.unwrap();
        admin.user_grant_role("root", "root").await.unwrap();
        admin.auth_enable().await.unwrap();
        let options = options.with_user("root", "secret");
        let discovery = Discovery::new(Etcd::new(self.connect(options.clone()).await));
        let mut watch = discovery.watch("s").unwrap();
        for cause in ["expiry", "password", "role", "restart"] {
            expect(&mut watch, &[]).await;
            match cause {
                "expiry" => expect_no_change(&mut watch, Duration::from_secs(4)).await,
                "password" => {
                    _ = self
                        .connect(options.clone())
                        .await
                        .user_change_password("root", "secret")
                        .await
                        .unwrap()
                }
                "role" => _ = self.connect(options.clone()).await.role_add("other").await.unwrap(),
                _ => self.restart().await,
            }
            let registration = discovery.register("s", instance(cause), TTL).await.expect(cause);
            expect(&mut discovery.watch("s").unwrap(), &[cause]).await;
            expect(&mut watch, &[cause]).await;
            timeout(10 * TTL, registration.deregister()).await.unwrap().expect(cause);
        }
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn any_client_logs_in_again_when_a_simple_token_ends() {
    for options in [Etcd::options(), ConnectOptions::new()] {
        Member::start("http", &[], &["--auth-token-ttl=2"]).await.outlive_tokens(options).await;
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_client_logs_in_again_when_a_jwt_ends() {
    let files = [("secret", "0123456789".repeat(4))];
    let member =
        Member::start("http", &files, &["--auth-token=jwt,priv-key=secret,sign-method=HS256,ttl=2s"]);
    member.await.outlive_tokens(Etcd::options()).await;
}

#[cfg(feature = "etcd-tls")]
#[tokio::test]
#[ignore = "needs etcd"]
async fn mutual_tls_carries_all_calls_and_logins() {
    use quorate_discovery::etcd::etcd_client::{Certificate, Identity, TlsOptions};
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let signed =
        CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let files = [("ca", authority.pem()), ("cert", signed.pem()), ("key", key.serialize_pem())];
    let arguments = [
        "--trusted-ca-file=ca",
        "--cert-file=cert",
        "--key-file=key",
        "--client-cert-auth",
        "--auth-token-ttl=2",
    ];
    let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(&files[0].1));
    let options = Etcd::options().with_tls(tls.identity(Identity::from_pem(&files[1].1, &files[2].1)));
    Member::start("https", &files, &arguments).await.outlive_tokens(options).await;
}
