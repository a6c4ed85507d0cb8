//! Typed calls.

use std::time::Duration;

use quorate_transport::{
    CallError, ClusterId, MemoryNetwork, NodeId, Outcome, ProtocolId, Rpc, RpcError, Status, StatusCode,
};

const TWO: NodeId = NodeId::new(2);
const DIVIDE: Rpc<(u32, u32), u32> = Rpc::new(ProtocolId::USER);

#[tokio::test(start_paused = true)]
async fn typed_calls_report_each_failure_with_its_outcome() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, two) = (network.join(NodeId::new(1)), network.join(TWO));
    let _registration = DIVIDE.serve(&two, async |_, (a, b)| {
        tokio::time::sleep(Duration::from_secs(2)).await;
        a.checked_div(b).ok_or_else(|| Status::new(StatusCode::Rejected, "division by zero"))
    });
    assert_eq!(DIVIDE.call(&one, TWO, &(6, 3)).await, Ok(2));

    let status = CallError::Remote(Status::new(StatusCode::Rejected, "division by zero"));
    assert_eq!(DIVIDE.call(&one, TWO, &(6, 0)).await, Err(status.into()));
    let late = DIVIDE.within(Duration::from_secs(1)).call(&one, TWO, &(6, 3)).await;
    assert_eq!(late, Err(CallError::DeadlineExceeded { sent: true }.into()));

    let wrong_request = Rpc::<u8, u32>::new(ProtocolId::USER).call(&one, TWO, &1).await;
    assert_eq!(wrong_request.map_err(|error| error.outcome()), Err(Outcome::NotDone));
    let wrong_response = Rpc::<(u32, u32), u64>::new(ProtocolId::USER).call(&one, TWO, &(6, 3)).await;
    assert!(
        matches!(wrong_response, Err(error @ RpcError::Response(_)) if error.outcome() == Outcome::Unknown)
    );
}
