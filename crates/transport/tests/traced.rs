//! Tracing spans for calls. This is its own test binary, because `tracing` caches span interest for the whole
//! process.

use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use quorate_core::{ClusterId, NodeId};
use quorate_transport::telemetry::Traced;
use quorate_transport::{
    Body, Handler, Incoming, MemoryNetwork, Message, NodeIdentity, ProtocolId, Status, Transport,
};

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);
const PROTOCOL: ProtocolId = ProtocolId::USER;

struct Echo;

#[async_trait]
impl Handler for Echo {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        Ok(call.body.into())
    }
}

/// Remembers the spans that were opened and what was recorded in them.
#[derive(Clone, Default)]
struct Spans(Arc<Mutex<Vec<String>>>);

struct Fields<'a>(&'a mut String);

impl tracing::field::Visit for Fields<'_> {
    fn record_debug(&mut self, field: &tracing::field::Field, value: &dyn std::fmt::Debug) {
        self.0.push_str(&format!(" {field}={value:?}"));
    }
}

impl tracing::Subscriber for Spans {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target() == "quorate_transport"
    }
    fn new_span(&self, span: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        let mut text = span.metadata().name().to_owned();
        span.record(&mut Fields(&mut text));
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.push(text);
        tracing::span::Id::from_u64(all.len() as u64)
    }
    fn record(&self, span: &tracing::span::Id, values: &tracing::span::Record<'_>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(text) = all.get_mut(span.into_u64() as usize - 1) {
            values.record(&mut Fields(text));
        }
    }
    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
    fn event(&self, _: &tracing::Event<'_>) {}
    fn enter(&self, _: &tracing::span::Id) {}
    fn exit(&self, _: &tracing::span::Id) {}
}

#[test]
fn a_call_has_a_span_at_both_ends() {
    let spans = Spans::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    tracing::subscriber::with_default(spans.clone(), || {
        runtime.expect("a runtime can be made").block_on(async {
            let network = MemoryNetwork::new(ClusterId::new(1));
            let one = Traced::new(Arc::new(network.join(ONE)));
            let two = Traced::new(Arc::new(network.join(TWO)));
            two.register(PROTOCOL, Arc::new(Echo)).expect("it is the only handler").forever();
            one.call(TWO, Message::new(PROTOCOL, "hello").on_channel(4)).await.expect("it is answered");
        });
    });
    let spans = spans.0.lock().unwrap_or_else(PoisonError::into_inner);
    let expected = [
        "call node=1 peer=2 protocol=0x8000 channel=4 lane=Normal bytes=5 outcome=\"answered\"",
        "answer node=2 peer=1 boot=0000000000000001 protocol=0x8000 channel=4 lane=Normal bytes=5 outcome=\"answered\"",
    ];
    assert_eq!(*spans, expected);
}
