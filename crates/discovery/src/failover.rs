use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt};
use quorate_driver::handle::{self, Events, Handle, Stop, Unhealthy};

use crate::handle::{SourceEvent, WatchStatus};
use crate::{Instance, Watch};

/// A [`Watch`] whose items are the healthy instances of all priorities, from [`Watch::with_failover`].
#[derive(Clone, Debug)]
pub struct FailoverWatch(pub(crate) Watch);

impl Stream for FailoverWatch {
    type Item = Vec<Instance>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Vec<Instance>>> {
        self.0.poll_next_unpin(context).map(|snapshot| Some(snapshot?.healthy().cloned().collect()))
    }
}

impl Handle for FailoverWatch {
    type Status = WatchStatus;
    type Event = SourceEvent;

    fn status(&self) -> WatchStatus {
        self.0.status()
    }

    fn watch(&self) -> handle::Watch<WatchStatus> {
        self.0.watch()
    }

    fn events(&self) -> Events<SourceEvent> {
        self.0.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.0.health()
    }

    async fn shutdown(&self) -> Stop {
        self.0.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.0.stopped().await
    }
}
