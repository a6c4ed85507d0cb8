//! The account as first written. It is built against the last release and against the current crates.

mod server;

use quorate_raft::{ApplyContext, SerdeStateMachine};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Account {
    commands: i64,
    balance: i64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit(i64),
    Withdraw(i64),
}

#[derive(Serialize, Deserialize)]
struct Receipt {
    number: i64,
    balance: i64,
}

impl SerdeStateMachine for Account {
    type Command = Command;
    type Response = Receipt;

    fn apply(&mut self, command: Command, _: &ApplyContext) -> Receipt {
        self.commands += 1;
        self.balance += match command {
            Command::Deposit(amount) => amount,
            Command::Withdraw(amount) => -amount,
        };
        Receipt { number: self.commands, balance: self.balance }
    }
}

impl Account {
    fn describe(&self) -> String {
        format!("commands={} balance={}", self.commands, self.balance)
    }
}

impl Command {
    fn parse(name: &str, amount: i64) -> Option<Self> {
        match name {
            "deposit" => Some(Self::Deposit(amount)),
            "withdraw" => Some(Self::Withdraw(amount)),
            _ => None,
        }
    }
}

fn main() -> server::Result<()> {
    server::run()
}
