//! The command line and the workload that the programs in `d-engine` and `hiqlite` share.
//! `kv/peer_program.rs` starts them.

use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::Instant;

pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// A peer's remote client.
pub trait Store: Clone + Send + Sync + 'static {
    fn write(&self, key: u64, value: Vec<u8>) -> impl Future<Output = Result<(), Error>> + Send;
    /// Reads the key's value with a linearizable read.
    fn contains(&self, key: u64) -> impl Future<Output = Result<bool, Error>> + Send;
}

pub struct Command {
    pub addresses: Vec<String>,
    pub role: Role,
}

pub enum Role {
    /// Runs the node with this ID, from 1 to 3.
    Node(u64),
    Clients(Load),
}

#[derive(Clone, Copy)]
pub struct Load {
    pub operation: Operation,
    clients: u64,
    keys: u64,
    time: Duration,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Operation {
    /// Writes each key once.
    Fill,
    Put,
    Get,
}

impl Command {
    pub fn from_arguments() -> Result<Self, Error> {
        let arguments = Vec::from_iter(std::env::args().skip(1));
        let [addresses, name, numbers @ ..] = &arguments[..] else { return Err("too few arguments".into()) };
        let numbers = numbers.iter().map(|number| number.parse()).collect::<Result<Vec<u64>, _>>()?;
        let role = match numbers[..] {
            [id] => Role::Node(id),
            [clients, keys, millis] => {
                let operation = match name.as_str() {
                    "Fill" => Operation::Fill,
                    "Put" => Operation::Put,
                    "Get" => Operation::Get,
                    _ => return Err(format!("unknown operation {name}").into()),
                };
                Role::Clients(Load { operation, clients, keys, time: Duration::from_millis(millis) })
            }
            _ => return Err("wrong number of arguments".into()),
        };
        Ok(Self { addresses: addresses.split(',').map(str::to_owned).collect(), role })
    }
}

/// The clients share one thread, as those of the other stores do.
pub fn client_runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

impl Load {
    /// Prints the operations per second.
    pub async fn run(self, store: impl Store) -> Result<(), Error> {
        let start = Instant::now();
        let clients = (0..self.clients).map(|client| self.run_client(client, store.clone(), start));
        let counts = JoinSet::from_iter(clients).join_all().await;
        let count = counts.into_iter().sum::<Result<u32, _>>()?;
        println!("{}", f64::from(count) / start.elapsed().as_secs_f64());
        Ok(())
    }

    /// Makes one call at a time, and returns the number of calls.
    async fn run_client(self, client: u64, store: impl Store, start: Instant) -> Result<u32, Error> {
        let mut count = 0;
        for number in (client..).step_by(self.clients as usize) {
            let is_done = match self.operation {
                Operation::Fill => number >= self.keys,
                Operation::Put | Operation::Get => start.elapsed() >= self.time,
            };
            if is_done {
                break;
            }
            // A prime, so that the keys are scattered and each one is reached.
            let key = number * 7919 % self.keys;
            match self.operation {
                Operation::Fill | Operation::Put => store.write(key, random_value(number)).await?,
                Operation::Get => assert!(store.contains(key).await?, "key {key} is missing"),
            }
            count += 1;
        }
        Ok(count)
    }
}

/// 256 bytes from a xorshift generator.
fn random_value(seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut value = Vec::with_capacity(256);
    for _ in 0..32 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        value.extend(state.to_le_bytes());
    }
    value
}
