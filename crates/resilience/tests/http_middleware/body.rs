use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::mpsc::{Receiver, channel};
use std::task::{Context, Poll};

use http::HeaderMap;
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use quorate_resilience::http_middleware::GuardedBody;

type Item = Result<Frame<&'static [u8]>, &'static str>;

/// A body that does not know its length.
struct Frames(VecDeque<Item>);

impl Body for Frames {
    type Data = &'static [u8];
    type Error = &'static str;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Item>> {
        Poll::Ready(self.0.pop_front())
    }
}

fn watched<B: Body>(body: B) -> (GuardedBody<B>, Receiver<String>) {
    let (sender, ends) = channel();
    (GuardedBody::on_end(body, move |end| drop(sender.send(format!("{end:?}")))), ends)
}

#[tokio::test]
async fn each_end_is_reported_once_when_it_is_read() {
    for (last, end) in [
        (None, "Complete"),
        (Some(Ok(Frame::trailers(HeaderMap::new()))), "Trailers({})"),
        (Some(Err("cut")), "Failed"),
    ] {
        let (mut body, ends) =
            watched(Frames([Ok(Frame::data(&b"one"[..]))].into_iter().chain(last).collect()));
        body.frame().await;
        assert!(ends.try_recv().is_err());
        body.frame().await;
        assert_eq!(ends.try_recv().unwrap(), end);
        drop(body);
        assert!(ends.try_recv().is_err());
    }
}

#[tokio::test]
async fn a_body_of_known_length_ends_without_a_further_poll() {
    let (mut body, ends) = watched(String::from("one"));
    assert_eq!(body.size_hint().exact(), Some(3));
    body.frame().await;
    assert_eq!(ends.try_recv().unwrap(), "Complete");

    let (_empty, ends) = watched(String::new());
    assert_eq!(ends.try_recv().unwrap(), "Complete");
}

#[test]
fn an_unread_body_is_reported_as_dropped() {
    let (body, ends) = watched(String::from("one"));
    drop(body);
    assert_eq!(ends.try_recv().unwrap(), "Dropped");
}
