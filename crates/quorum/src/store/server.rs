//! Serves the calls of [clients](crate::client).

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_transport::{Body, Handler, Incoming, NodeIdentity, Status, StatusCode};

use super::commands::Command;
use super::handle::{Backend, Handle};
use super::remote::protocol::{Fault, Request, Response};
use super::scan::KeyRange;
use super::{Shared, Store};
use crate::replication::scan::listing::Wanted;
use crate::types::operation::Failure;

#[derive(Default)]
pub(super) struct Server {
    /// Weak, because the transport owns the server, and the node stops with its last handle.
    store: OnceLock<Weak<Shared>>,
}

impl Server {
    pub(super) fn serve(&self, store: &Store) {
        self.store.get_or_init(|| Arc::downgrade(&store.0));
    }

    async fn respond(&self, request: Request, within: Duration) -> Result<Response, Fault> {
        let store = Store(self.store.get().and_then(Weak::upgrade).ok_or(Fault::NotRunning)?);
        if store.0.gate.is_closed() {
            return Err(Fault::NotRunning);
        }
        let check = |keyspace, kind| store.check(keyspace, kind).map_err(Fault::from);
        let reader = |keyspace, kind, read| {
            check(keyspace, kind)?;
            let handle = Handle::new(Backend::Local(store.clone()), keyspace, kind);
            Ok::<_, Fault>(Handle { read, within, ..handle })
        };
        match request {
            Request::Members => {
                // The answer comes from the node's task, so a stalled node gives none.
                let addresses = store.command(|reply| Command::Addresses { reply }).await?;
                if !store.0.gate.admit_probe() {
                    return Err(Fault::NotRunning);
                }
                Ok(Response::Members {
                    is_healthy: quorate_driver::Handle::health(&store).is_ok(),
                    addresses,
                })
            }
            Request::Operate { kind, key, action, session } => {
                check(key.keyspace, kind)?;
                Ok(match store.operate(key, action, session, within, None).await? {
                    Ok(success) => Response::Done(success),
                    Err(Failure { error, session }) => {
                        Response::Failed { fault: Fault::Operation(error), session }
                    }
                })
            }
            Request::List { kind, from, limit, level } => {
                check(from.keyspace, kind)?;
                // The client reads the keys with calls of their own, so this node reads none.
                let wanted = Wanted { from, limit: limit as usize, reads_end: Some(Bytes::new()), level };
                let (keys, next) = store.list(wanted, within).await?;
                Ok(Response::Listed { keys: keys.into_iter().map(|(key, _)| key).collect(), next })
            }
            Request::Page { kind, from, end, limit, level } => {
                let handle = reader(from.keyspace, kind, level)?;
                let range = KeyRange { start: from.bytes, end };
                let (entries, next) =
                    Box::pin(handle.read_page(&range, limit as usize, Some(PAGE_BYTES_MAX))).await?;
                Ok(Response::Page { entries, next })
            }
            Request::Entry { kind, key, name, level } => {
                let handle = reader(key.keyspace, kind, level)?;
                Ok(Response::Entry(Box::pin(handle.read_entry(key.bytes, &name)).await?.to_bytes()))
            }
            #[cfg(feature = "typed")]
            Request::Encoding { kind, keyspace, allows_bincode } => {
                check(keyspace, kind)?;
                Ok(Response::Encoding(store.encoding(keyspace, allows_bincode)))
            }
            #[cfg(not(feature = "typed"))]
            Request::Encoding { .. } => {
                Err(Fault::Rejected("the node was built without the `typed` feature".into()))
            }
        }
    }
}

#[async_trait]
impl Handler for Server {
    async fn on_call(&self, _from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let request = Request::decode(call.body)
            .map_err(|error| Status::new(StatusCode::Rejected, format!("invalid request: {error}")))?;
        // The operation ends before the call's deadline, so that the client learns why it has failed.
        let within = call.deadline.map_or(Duration::MAX, |deadline| deadline - deadline / 10);
        let result = if call.access >= request.access() {
            self.respond(request, within).await
        } else {
            Err(Fault::Denied)
        };
        Ok(result.unwrap_or_else(|fault| Response::Failed { fault, session: None }).encode().into())
    }

    fn accepts_clients(&self) -> bool {
        true
    }

    fn needs_task(&self) -> bool {
        false
    }
}

/// The most bytes of values in one response. The client reads the other keys of its page one by one.
const PAGE_BYTES_MAX: usize = 512 << 10;
