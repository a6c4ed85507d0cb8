//! Shares one survey a second among any number of viewers. Without a viewer, the node asks nothing.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_driver::simulation::in_order;
use quorate_transport::Transport;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

use super::survey::Survey;
use super::{Reporter, document};

#[derive(Default)]
pub(in crate::cluster) struct Board {
    state: watch::Sender<State>,
    wanted: Notify,
}

#[derive(Default)]
struct State {
    /// How many surveys have begun, and how many have ended.
    begun: u64,
    ended: u64,
    latest: Option<Posting>,
    is_closed: bool,
}

struct Posting {
    json: Arc<str>,
    #[cfg(feature = "cluster-http")]
    at: Instant,
}

impl Board {
    /// The result of a survey that begins after this call, so that a script can rely on it. `None` if the
    /// node has stopped.
    pub(in crate::cluster) async fn current(&self) -> Option<Arc<str>> {
        let mut state = self.state.subscribe();
        let number = state.borrow().begun + 1;
        self.wanted.notify_one();
        let state = in_order(state.wait_for(|state| state.is_closed || state.ended >= number)).await.ok()?;
        state.latest.as_ref().map(|posting| Arc::clone(&posting.json))
    }

    /// Like [`current`](Self::current), but a recent result will do. So viewers do not fill the HTTP server's
    /// connections.
    #[cfg(feature = "cluster-http")]
    pub(super) async fn recent(&self) -> Option<Arc<str>> {
        {
            let state = self.state.borrow();
            let age_max = if state.begun > state.ended { AGE_MAX_DURING_SURVEY } else { INTERVAL };
            if let Some(posting) = state.latest.as_ref().filter(|posting| posting.at.elapsed() < age_max) {
                return Some(Arc::clone(&posting.json));
            }
        }
        self.current().await
    }

    /// Runs the surveys. It is not the viewers' work, because a viewer that leaves must not cancel a survey.
    /// Dropping it closes the board.
    pub(in crate::cluster) async fn serve(
        &self,
        reporter: &Reporter,
        transport: &dyn Transport,
    ) -> Infallible {
        let _closing = CloseOnDrop(self);
        let mut next = Instant::now();
        loop {
            self.wanted.notified().await;
            sleep_until(next).await;
            next = Instant::now() + INTERVAL;
            self.state.send_modify(|state| state.begun += 1);
            let survey = Box::pin(Survey::take(reporter, transport)).await;
            let json =
                serde_json::to_string(&document::of(&survey)).expect("the document has only text keys");
            self.state.send_modify(|state| {
                state.ended += 1;
                state.latest = Some(Posting {
                    json: json.into(),
                    #[cfg(feature = "cluster-http")]
                    at: Instant::now(),
                });
            });
        }
    }
}

struct CloseOnDrop<'a>(&'a Board);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.state.send_replace(State { is_closed: true, ..State::default() });
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
/// A survey takes seconds if a node does not answer.
#[cfg(feature = "cluster-http")]
const AGE_MAX_DURING_SURVEY: Duration = Duration::from_secs(5);
