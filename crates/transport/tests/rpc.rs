//! Typed calls.

use std::sync::Arc;
use std::time::Duration;

use quorate_transport::error::RpcError;
use quorate_transport::{
    CallError, ClusterId, MemoryNetwork, NodeId, Outcome, ProtocolId, Rpc, Status, StatusCode, Transport,
};

const TWO: NodeId = NodeId::new(2);
const DIVIDE: Rpc<(u32, u32), u32> = Rpc::named(ProtocolId::USER);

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

    let wrong_request = Rpc::<u8, u32>::named(ProtocolId::USER).call(&one, TWO, &1).await;
    assert_eq!(wrong_request.map_err(|error| error.outcome()), Err(Outcome::NotDone));
    let wrong_response = Rpc::<(u32, u32), String>::named(ProtocolId::USER).call(&one, TWO, &(6, 3)).await;
    assert!(
        matches!(wrong_response, Err(error @ RpcError::Response(_)) if error.outcome() == Outcome::Unknown)
    );
}

#[tokio::test(start_paused = true)]
async fn an_arc_of_a_transport_is_a_transport() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let one: Arc<dyn Transport> = Arc::new(network.join(NodeId::new(1)));
    let two = Arc::new(network.join(TWO));
    let _registration = DIVIDE.serve(&two, async |_, (a, b)| Ok(a / b)).unwrap();
    assert_eq!(DIVIDE.call(&one, TWO, &(6, 3)).await, Ok(2));

    let shared: &dyn Transport = &one;
    assert!(shared.can_dial());
    assert_eq!(shared.dial(&two.advertised_address().unwrap()).await.unwrap(), TWO);
    assert_eq!(shared.body_max(), (*one).body_max());
}

#[tokio::test(start_paused = true)]
async fn a_call_to_the_own_node_ends_as_a_call_to_a_peer_does() {
    const PAD: Rpc<String, String> = Rpc::named(ProtocolId::USER).within(Duration::from_secs(1));
    let network = MemoryNetwork::new(ClusterId::new(1));
    let one = network.join(NodeId::new(1));
    let two = network.join(TWO);
    let too_long = "x".repeat(two.body_max());
    let unserved = PAD.call(&two, TWO, &String::new()).await.unwrap_err();
    assert_eq!(Err(unserved), PAD.call(&one, TWO, &String::new()).await);

    let response = too_long.clone();
    let _registration = PAD.serve(&two, move |_, request: String| {
        let response = response.clone();
        async move {
            match request.as_str() {
                "hang" => std::future::pending().await,
                "panic" => panic!("a bug in the handler"),
                "long response" => Ok(response),
                _ => Ok(request),
            }
        }
    });
    assert_eq!(PAD.call(&two, TWO, &"hello".to_owned()).await.unwrap(), "hello");
    for request in ["hang", "panic", "long response", &too_long].map(str::to_owned) {
        let own = PAD.call(&two, TWO, &request).await.unwrap_err();
        assert_eq!(Err(own), PAD.call(&one, TWO, &request).await);
    }
    let without_time = PAD.within(Duration::ZERO).call(&two, TWO, &String::new()).await;
    assert_eq!(without_time, Err(CallError::DeadlineExceeded { sent: false }.into()));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_to_the_own_node_drops_its_handler() {
    let two = MemoryNetwork::new(ClusterId::new(1)).join(TWO);
    let held = Arc::new(tokio::sync::Mutex::new(()));
    let lock = held.clone();
    let _registration = DIVIDE.serve(&two, move |_, _| {
        let lock = lock.clone();
        async move {
            let _guard = lock.lock().await;
            std::future::pending().await
        }
    });
    let second = Duration::from_secs(1);
    tokio::time::timeout(second, DIVIDE.call(&two, TWO, &(6, 3))).await.unwrap_err();
    assert!(tokio::time::timeout(second, held.lock()).await.is_ok());
}

#[cfg(all(feature = "faulty", feature = "metrics", feature = "tracing"))]
#[tokio::test(start_paused = true)]
async fn a_node_calls_itself_through_each_wrapper() {
    use quorate_transport::faulty::Faulty;
    use quorate_transport::telemetry::{Metered, Traced};

    let two = Arc::new(MemoryNetwork::new(ClusterId::new(1)).join(TWO));
    let two = Arc::new(Traced::new(Arc::new(Metered::new(Arc::new(Faulty::new(two, 1))))));
    let _registration = DIVIDE.serve(&two, async |from, _| Ok(from.node.get() as u32));
    assert_eq!(DIVIDE.call(&two, TWO, &(6, 1)).await, Ok(2));
}

mod named {
    use quorate_core::Schema;
    use serde::{Deserialize, Serialize};
    use serde_json::{Value, json};

    use super::*;

    #[derive(Serialize, Deserialize, Debug)]
    enum Old {
        Get { id: u8 },
        Delete(u8),
    }

    #[derive(Serialize, Deserialize)]
    enum New {
        Get { trace: Option<u8>, id: u8 },
        Preview(u8),
        Delete(u8),
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_server_rejects_an_inserted_variant_and_handles_the_others() {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let one = network.join(NodeId::new(1));
        let two = network.join(TWO);
        let old = Rpc::<Old, String>::named(ProtocolId::USER);
        let _registration = old.serve(&two, async |_, request| Ok(format!("{request:?}")));

        let new = Rpc::<New, String>::named(ProtocolId::USER);
        assert_eq!(new.call(&one, TWO, &New::Delete(7)).await.unwrap(), "Delete(7)");
        assert_eq!(new.call(&one, TWO, &New::Get { trace: None, id: 7 }).await.unwrap(), "Get { id: 7 }");
        let error = new.call(&one, TWO, &New::Preview(7)).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::NotDone);
        assert!(error.to_string().contains("`Preview`"), "{error}");

        let positional = Rpc::<Old, String>::frozen(ProtocolId::USER).call(&one, TWO, &Old::Delete(7)).await;
        assert_eq!(positional.unwrap_err().outcome(), Outcome::NotDone);
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_rejects_a_value_in_an_unknown_field_unless_its_schema_lets_that_go() {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let one = network.join(NodeId::new(1));
        let two = network.join(TWO);
        let old = Rpc::<Old, ()>::named(ProtocolId::USER);
        let request = New::Get { trace: Some(0), id: 7 };
        let call = async || Rpc::<New, ()>::named(ProtocolId::USER).call(&one, TWO, &request).await;

        let registration = old.serve(&two, async |_, request| panic!("{request:?} was handled"));
        let error = call().await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::NotDone);
        assert!(error.to_string().contains(r#"removed(&["Old.trace"])"#), "{error}");
        drop(registration);
        for schema in [Schema::exact().removed(&["Old.trace"]), Schema::lenient()] {
            let _registration = old.schema(schema).serve(&two, async |_, _| Ok(())).unwrap();
            assert_eq!(call().await, Ok(()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_bincode_server_rejects_a_named_request() {
        async fn check<T: Serialize + serde::de::DeserializeOwned + Send + 'static>(request: T) {
            let network = MemoryNetwork::new(ClusterId::new(1));
            let one = network.join(NodeId::new(1));
            let two = network.join(TWO);
            let _registration = Rpc::<T, ()>::frozen(ProtocolId::USER).serve(&two, async |_, _| Ok(()));
            let error = Rpc::<T, ()>::named(ProtocolId::USER).call(&one, TWO, &request).await.unwrap_err();
            assert_eq!(error.outcome(), Outcome::NotDone);
            assert!(error.to_string().contains("invalid request"), "{error}");
        }
        check(()).await;
        check(7_u64).await;
        check((7_u64, 1_u8)).await;
        check("text".to_owned()).await;
        check(Old::Delete(7)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_has_renamed_a_required_field_is_rejected() {
        #[derive(Serialize)]
        enum Renamed {
            Get { number: u8 },
        }
        let network = MemoryNetwork::new(ClusterId::new(1));
        let one = network.join(NodeId::new(1));
        let two = network.join(TWO);
        let _registration = Rpc::<Old, ()>::named(ProtocolId::USER).serve(&two, async |_, _| Ok(()));
        let renamed = Rpc::<Renamed, ()>::named(ProtocolId::USER);
        let error = renamed.call(&one, TWO, &Renamed::Get { number: 7 }).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::NotDone);
        assert!(error.to_string().contains("`id`"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_json_value_is_carried_within_the_limits() {
        const ECHO: Rpc<Value, Value> = Rpc::named(ProtocolId::USER);
        let network = MemoryNetwork::new(ClusterId::new(1));
        let one = network.join(NodeId::new(1));
        let two = network.join(TWO);
        let _registration = ECHO.serve(&two, async |_, value| Ok(value));

        let value = json!({ "price": "9.99", "tags": [1, -2, 0.5, null] });
        assert_eq!(ECHO.call(&one, TWO, &value).await, Ok(value));
        let deep = (0..129).fold(json!(1), |inner, _| Value::Array(vec![inner]));
        for value in [deep, json!("x".repeat(16 << 20))] {
            assert!(matches!(ECHO.call(&one, TWO, &value).await, Err(RpcError::Request(_))));
        }
    }
}
