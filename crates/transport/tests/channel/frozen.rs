//! The bytes of each kind of frame, as release 0.1.3 sends them. A change needs a new format version.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_transport::{
    Body, CallError, Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, Status, StatusCode,
    Transport,
};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::{Broker, ONE, SECOND, TWO, message, serve};
use crate::support::broken::locked;

/// Rejects the calls on channel 0, and never answers the others.
struct Unhelpful;

#[async_trait]
impl Handler for Unhelpful {
    fn on_message(&self, _: NodeIdentity, _: Incoming) {}

    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        if call.channel != 0 {
            std::future::pending::<()>().await;
        }
        Err(Status::new(StatusCode::Rejected, "t"))
    }
}

/// The results of the calls show that the frames are also read.
#[tokio::test(start_paused = true)]
async fn each_kind_of_frame_is_frozen() {
    let broker = Broker::default();
    let (tap, mut frames) = mpsc::unbounded_channel();
    broker.filter(move |_, _, frame| {
        tap.send(frame.clone()).unwrap();
        vec![frame]
    });
    let one = broker.start(ONE, |config| config.frame_bytes_max = 256);
    let two = broker.start(TWO, |_| {});
    let echo = serve(&two);
    let unhelpful = ProtocolId::new(0x8001);
    two.register(unhelpful, Arc::new(Unhelpful)).unwrap().forever();
    let moment = Duration::from_millis(1);

    let response = one.call(TWO, message(2).on_channel(9).within(SECOND)).await;
    assert_eq!(response.unwrap(), [7, 7][..]);
    let rejected = one.call(TWO, Message::new(unhelpful, "").on_lane(Lane::Control)).await;
    assert_eq!(rejected, Err(CallError::Remote(Status::new(StatusCode::Rejected, "t"))));
    let cancelled = timeout(moment, one.call(TWO, Message::new(unhelpful, "").on_channel(1))).await;
    assert!(cancelled.is_err());
    sleep(moment).await;
    // One byte more than a frame has room for.
    one.try_send(TWO, message(149).on_channel(8).on_lane(Lane::Bulk)).unwrap();
    sleep(moment).await;
    assert_eq!(*locked(&echo.0), [9, 8]);

    let mut actual = Vec::new();
    while let Ok(frame) = frames.try_recv() {
        actual.push(frame.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat());
    }
    let expected = expected_frames().map(|frame| frame.replace(' ', ""));
    assert!(actual == expected, "the frames are now:\n{}\n", actual.join("\n"));
}

fn expected_frames() -> [String; 0] {
    []
}
