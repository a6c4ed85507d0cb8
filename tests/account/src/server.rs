//! Serves the account, with one line for each request and answer. Events go to standard error.
//!
//! The arguments are the node's ID, its directory and the addresses of nodes 1, 2 and so on. The program
//! prints its client address, and shuts down at the end of standard input.

use std::sync::Arc;
use std::time::Duration;

use quorate_net::Endpoint;
use quorate_raft::status::Event;
use quorate_raft::{Config, Log, Node, ProposeError};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::broadcast::error::RecvError;

use crate::{Account, Command};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, directory, addresses @ ..] = &arguments[..] else {
        return Err("usage: account ID DIRECTORY ADDRESS...".into());
    };
    let node = start(id.parse()?, directory, addresses).await?;
    let mut events = node.events();
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);

    let (end, mut ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(|| end.send(std::io::stdin().lines().count()));
    loop {
        tokio::select! {
            client = listener.accept() => drop(tokio::spawn(serve(node.clone(), client?.0))),
            event = events.recv() => match event {
                Ok(Event::Committed { .. } | Event::Compacted { .. }) => {}
                Err(RecvError::Closed) => return Err(node.stopped().await.into()),
                event => eprintln!("{event:?}"),
            },
            reason = node.stopped() => return Err(reason.into()),
            _ = &mut ended => break,
        }
    }
    node.shutdown().await;
    Ok(())
}

async fn start(id: u64, directory: &str, addresses: &[String]) -> Result<Node<Account>> {
    let members = || (1u64..).zip(addresses.iter().map(String::as_str));
    let (_, address) = members().find(|member| member.0 == id).ok_or("the node has no address")?;
    let transport = Arc::new(Endpoint::builder(1.into(), id.into()).bind(address).await?);
    let mut config = Config::new(id).members(members());
    config.proposal_timeout = Duration::from_secs(1);
    config.snapshot_after_entries = Some(40);
    config.snapshot_keep_entries = 10;
    config.divergence_check_interval = Some(Duration::from_millis(100));
    Ok(Node::start(config, Log::open(directory)?, Account::default(), transport).await?)
}

async fn serve(node: Node<Account>, mut client: TcpStream) -> Result<()> {
    let (reader, mut writer) = client.split();
    let mut requests = BufReader::new(reader).lines();
    while let Some(request) = requests.next_line().await? {
        let answer = answer(&node, &request).await.unwrap_or_else(|error| format!("error {error}"));
        writer.write_all(format!("{answer}\n").as_bytes()).await?;
    }
    Ok(())
}

async fn answer(node: &Node<Account>, request: &str) -> Result<String> {
    let failed = |error: ProposeError| format!("{:?} {error:?}", error.outcome());
    Ok(match request.split(' ').collect::<Vec<_>>()[..] {
        ["status"] => status(node),
        ["health"] => format!("{:?}", quorate_raft::Handle::health(node)),
        ["read"] => node.read(Account::describe).await?,
        ["lead"] => node.transfer_leadership(node.id()).await.map(|()| String::new())?,
        ["open"] => u128::from(node.open_session().await.map_err(failed)?).to_string(),
        [name, amount, session, sequence] => {
            let command = Command::parse(name, amount.parse()?).ok_or("unknown command")?;
            let proposal = node.propose_once(session.parse::<u128>()?.into(), sequence.parse()?, command);
            let receipt = proposal.await.map_err(failed)?;
            format!("number={} balance={}", receipt.number, receipt.balance)
        }
        _ => return Err("unknown request".into()),
    })
}

fn status(node: &Node<Account>) -> String {
    let status = node.status();
    format!(
        "first={} last={} snapshot={} application={}",
        status.first, status.last.index, status.snapshot.index, status.application_version
    )
}
