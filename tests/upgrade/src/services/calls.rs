//! Typed calls between the members.

use quorate::cluster::Cluster;
use quorate::transport::{ProtocolId, Rpc};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::protocol::{Answer, Failure};
use crate::workload::not_done;

#[derive(Debug, Serialize, Deserialize)]
struct Echo {
    member: u64,
    text: String,
}

const ECHO: Rpc<String, Echo> = Rpc::named(ProtocolId::USER);

pub(crate) fn serve(cluster: &Cluster) -> Result {
    let member = cluster.node_id().get();
    Ok(cluster.serve(ECHO, move |_, text| async move { Ok(Echo { member, text }) })?)
}

/// Calls each member, and returns their number.
pub(crate) async fn call_all(cluster: &Cluster) -> Answer<usize> {
    let text = "hello ".repeat(1000);
    let members = cluster.members().await.map_err(not_done)?.nodes;
    for member in &members {
        let echo = cluster.call(ECHO, member.id, &text).await?;
        if echo.member != member.id.get() || echo.text != text {
            return Err(Failure::Wrong(format!("{} has answered {echo:?}", member.id)));
        }
    }
    Ok(members.len())
}
