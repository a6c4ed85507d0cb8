//! One etcd process, through its JSON gateway.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) struct Etcd {
    address: SocketAddr,
    process: Child,
    _directory: TempDir,
}

impl Etcd {
    pub(super) async fn start() -> Self {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [address, peer] = listeners.map(|listener| listener.local_addr().unwrap());
        let (directory, client, peer) =
            (TempDir::new().unwrap(), format!("http://{address}"), format!("http://{peer}"));
        let mut command = Command::new(std::env::var_os("QUORATE_ETCD").unwrap_or_else(|| "etcd".into()));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &format!("default={peer}")]).current_dir(&directory);
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("etcd is installed");
        let mut etcd = Self { address, process, _directory: directory };
        while TcpStream::connect(address).is_err() {
            assert_eq!(etcd.process.try_wait().unwrap(), None, "etcd has stopped");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        etcd
    }

    pub(super) fn call(&self, path: &str, request: Value) -> Value {
        self.stream(path, request).next().unwrap()
    }

    /// With HTTP/1.0, the body is not chunked.
    pub(super) fn stream(&self, path: &str, request: Value) -> impl Iterator<Item = Value> + use<> {
        let (mut socket, body) = (TcpStream::connect(self.address).unwrap(), request.to_string());
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let request = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        socket.write_all(request.as_bytes()).unwrap();
        let mut reader = BufReader::new(socket);
        (&mut reader).lines().find(|line| line.as_ref().unwrap().is_empty());
        serde_json::Deserializer::from_reader(reader).into_iter().map(Result::unwrap)
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

pub(super) fn encode(bytes: impl AsRef<[u8]>) -> Value {
    json!(BASE64_STANDARD.encode(bytes))
}

/// The gateway leaves out empty fields.
pub(super) fn bytes(value: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(value.as_str().unwrap_or("")).unwrap()
}

pub(super) fn number(value: &Value) -> u64 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
