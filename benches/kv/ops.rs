//! Each operation besides plain puts and gets, at a usual size and at ten times that size.

mod admin;
mod calls;
mod data;
mod leaders;
mod lease;
mod lock;
mod machine;
mod messaging;
mod quorum;
mod rpc;
mod sharded;
mod store;
mod table;
mod watch;
mod write;

use tokio::runtime::Runtime;

use self::table::{Interface, scales};

pub(crate) fn run(client_runtime: &Runtime) {
    client_runtime.block_on(async {
        through(Interface::Remote).await;
        sharded::rows().await;
    });
    // A node in this process needs threads of its own.
    quorate_benches::runtime().block_on(async {
        through(Interface::Embedded).await;
        leaders::rows().await;
        messaging::rows().await;
    });
}

async fn through(interface: Interface) {
    let mut table = store::table(interface, scales(), async |_| {});
    lease::rows(&mut table).await;
    lock::rows(&mut table).await;
    write::rows(&mut table).await;
    watch::rows(&mut table).await;
    if interface == Interface::Embedded {
        rpc::rows(&mut table).await;
    }
    drop(table);
    data::rows(interface).await;
    machine::rows(interface).await;
    quorum::rows(interface).await;
}
