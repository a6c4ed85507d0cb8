//! One version of the user's program, with its types erased.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use quorate_core::{NodeId, Rng};
use quorate_raft::client::{Client, ClientConfig, Servers};
use quorate_raft::config::Draws;
use quorate_raft::error::StartError;
use quorate_raft::links::TransportGroups;
use quorate_raft::members::{Change, Members};
use quorate_raft::status::Status;
use quorate_raft::status::StopReason;
use quorate_raft::{Config, Log, Node};
use quorate_sim::driver::Boot;
use quorate_transport::{Handler, Transport};
use quorate_wal::SimulatedDisk;

use crate::machine::{CallKind, Machine, State, Value, decode, decode_command, same_as};
use crate::replicas::Probe;
use crate::report::text::have_same_items;
use crate::service::{self, CALL_TIMEOUT, Frontend, Handlers, SERVICE_PROTOCOL, ServiceError};

/// What the user has told the harness about one version.
pub(crate) struct Application<S: Machine> {
    pub(crate) initial: Box<dyn Fn() -> S + Send + Sync>,
    pub(crate) commands: Generator<S::Command>,
    pub(crate) queries: Option<Generator<S::Query>>,
    pub(crate) invariants: Vec<(String, Invariant<S>)>,
    pub(crate) service: Option<ServiceFactory<S>>,
    pub(crate) configure: Box<dyn Fn(&mut Config) + Send + Sync>,
    pub(crate) same_command: Comparison<S::Command>,
    pub(crate) tolerance: Tolerance,
}

/// What the user has declared to be correct.
#[derive(Clone, Copy, Default)]
pub(crate) struct Tolerance {
    pub(crate) order: bool,
    pub(crate) repeats: bool,
    pub(crate) waiting: bool,
}

type Generator<T> = Box<dyn Fn(&mut Rng) -> T + Send + Sync>;
type Comparison<T> = Box<dyn Fn(&T, &T) -> bool + Send + Sync>;
type Invariant<S> = Box<dyn Fn(&S) -> bool + Send + Sync>;
type ServiceFactory<S> = Box<dyn Fn(&Node<S>, &Boot, Handlers) -> Arc<dyn Handler> + Send + Sync>;

/// An [`Application`] of any type.
pub(crate) trait Release: Send + Sync {
    fn initial(&self) -> Box<dyn State>;
    fn has_queries(&self) -> bool;
    fn has_service(&self) -> bool;
    fn tolerance(&self) -> Tolerance;
    /// Without a generator of queries, it makes a command.
    fn generate(&self, kind: CallKind, rng: &mut Rng) -> Result<Value, String>;
    /// The name of an invariant that does not hold in a state of this release.
    fn violated_invariant(&self, state: &dyn State) -> Option<&str>;
    fn same_command(&self, sent: &Bytes, logged: &Bytes) -> bool;
    fn same_output(&self, kind: CallKind, one: &Bytes, other: &Bytes) -> bool;
    fn configure(&self, config: &mut Config);
    fn start<'a>(
        &'a self,
        boot: &'a Boot,
        config: Config,
        log: Log<SimulatedDisk>,
        probe: Probe,
        handlers: Handlers,
    ) -> LocalBoxFuture<'a, Result<Rc<dyn Member>, StartError>>;
    fn connect(&self, transport: Arc<dyn Transport>, servers: &[NodeId]) -> Result<Caller, String>;
}

/// Makes a client's call. A service's client sends it to the given member.
pub(crate) type Caller =
    Box<dyn Fn(NodeId, CallKind, Bytes) -> LocalBoxFuture<'static, Result<Value, ServiceError>>>;

/// A running node of any type. The callers of its operations look at their effects, not at their results.
pub(crate) trait Member {
    fn status(&self) -> Status;
    fn members(&self) -> LocalBoxFuture<'_, Option<Members>>;
    fn change_members(&self, change: Change) -> LocalBoxFuture<'_, ()>;
    fn transfer_leadership(&self, to: NodeId) -> LocalBoxFuture<'_, ()>;
    fn snapshot(&self) -> LocalBoxFuture<'_, ()>;
    /// Whether a linearizable read succeeds.
    fn is_current(&self) -> LocalBoxFuture<'_, bool>;
    fn stopped(&self) -> LocalBoxFuture<'_, StopReason>;
    fn stop(&self);
}

struct Running<S: Machine> {
    node: Node<S>,
    _registrations: Box<dyn Any>,
}

/// The versions of a run, oldest first: one, or two for an upgrade.
#[derive(Clone)]
pub(crate) struct Releases(pub(crate) Vec<Arc<dyn Release>>);

impl Releases {
    /// The version that must be able to replay the whole log, and so serves as the model.
    pub(crate) fn newest(&self) -> &dyn Release {
        &*self.0[self.0.len() - 1]
    }

    /// A setting of either version counts.
    pub(crate) fn tolerance(&self) -> Tolerance {
        let old = self.0[0].tolerance();
        let new = self.newest().tolerance();
        Tolerance {
            order: old.order || new.order,
            repeats: old.repeats || new.repeats,
            waiting: old.waiting || new.waiting,
        }
    }

    /// Compares two outputs. If the older version has handled either, only what its types can hold counts.
    pub(crate) fn same_output(&self, kind: CallKind, one: &Value, other: &Value, is_mixed: bool) -> bool {
        self.newest().same_output(kind, &one.bytes, &other.bytes)
            || is_mixed && self.0[0].same_output(kind, &one.bytes, &other.bytes)
            || self.tolerance().order && have_same_items(one, other)
    }
}

impl<S: Machine> Release for Application<S> {
    fn initial(&self) -> Box<dyn State> {
        Box::new((self.initial)())
    }

    fn has_queries(&self) -> bool {
        self.queries.is_some()
    }

    fn has_service(&self) -> bool {
        self.service.is_some()
    }

    fn tolerance(&self) -> Tolerance {
        self.tolerance
    }

    fn generate(&self, kind: CallKind, rng: &mut Rng) -> Result<Value, String> {
        match self.queries.as_ref().filter(|_| kind == CallKind::Query) {
            Some(queries) => Value::of(&queries(rng)),
            None => Value::of_command(&(self.commands)(rng)),
        }
    }

    fn violated_invariant(&self, state: &dyn State) -> Option<&str> {
        let state = state.as_any().downcast_ref()?;
        self.invariants.iter().find(|(_, holds)| !holds(state)).map(|(name, _)| name.as_str())
    }

    fn same_command(&self, sent: &Bytes, logged: &Bytes) -> bool {
        sent == logged
            || matches!((decode_command(sent), decode_command(logged)), (Ok(sent), Ok(logged)) if (self.same_command)(&sent, &logged))
    }

    fn same_output(&self, kind: CallKind, one: &Bytes, other: &Bytes) -> bool {
        match kind {
            CallKind::Command => same_as::<S::Response>(one, other),
            CallKind::Query => same_as::<S::Answer>(one, other),
        }
    }

    fn configure(&self, config: &mut Config) {
        (self.configure)(config);
    }

    fn start<'a>(
        &'a self,
        boot: &'a Boot,
        config: Config,
        log: Log<SimulatedDisk>,
        probe: Probe,
        handlers: Handlers,
    ) -> LocalBoxFuture<'a, Result<Rc<dyn Member>, StartError>> {
        Box::pin(async move {
            let links = Arc::new(TransportGroups::new(Arc::clone(&boot.transport))?.links(config.group));
            let machine = (self.initial)();
            let draws = Draws::random()?;
            let node =
                Node::start_intercepted(config, log, machine, links, draws, Some(Box::new(probe))).await?;
            let frontend = match &self.service {
                Some(service) => service(&node, boot, handlers),
                None => Frontend::start(&node, (), handlers),
            };
            let registration = boot.transport.register(SERVICE_PROTOCOL, frontend);
            let registration = registration.map_err(|error| StartError::Transport(error.to_string()))?;
            let _registrations = Box::new((node.serve()?, registration));
            Ok(Rc::new(Running { node, _registrations }) as Rc<dyn Member>)
        })
    }

    fn connect(&self, transport: Arc<dyn Transport>, servers: &[NodeId]) -> Result<Caller, String> {
        if self.service.is_some() {
            return Ok(Box::new(move |to, kind, input| {
                let transport = Arc::clone(&transport);
                Box::pin(async move { service::call(&*transport, to, kind, input).await })
            }));
        }
        let servers = Servers::from_list(transport, servers.iter().map(|id| (*id, address(*id))));
        let config = ClientConfig::default().with_timeout(CALL_TIMEOUT);
        let client = Client::<S>::with_config(servers.map_err(|error| error.to_string())?, config);
        let client = client.map_err(|error| error.to_string())?;
        Ok(Box::new(move |_, kind, input| Box::pin(call(client.clone(), kind, input))))
    }
}

impl<S: Machine> Member for Running<S> {
    fn status(&self) -> Status {
        self.node.status()
    }

    fn members(&self) -> LocalBoxFuture<'_, Option<Members>> {
        Box::pin(self.node.members().map(Result::ok))
    }

    fn change_members(&self, change: Change) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.node.change_members(change).map(drop))
    }

    fn transfer_leadership(&self, to: NodeId) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.node.transfer_leadership(to).map(drop))
    }

    fn snapshot(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.node.snapshot().map(drop))
    }

    fn is_current(&self) -> LocalBoxFuture<'_, bool> {
        Box::pin(self.node.read(|_| ()).map(|read| read.is_ok()))
    }

    fn stopped(&self) -> LocalBoxFuture<'_, StopReason> {
        Box::pin(self.node.stopped())
    }

    fn stop(&self) {
        let node = self.node.clone();
        // Boxed, because Tokio's task code is compiled again for each type of future.
        let shutdown: BoxFuture<'static, StopReason> = Box::pin(async move { node.shutdown().await });
        tokio::spawn(shutdown);
    }
}

pub(crate) fn address(node: NodeId) -> String {
    format!("memory:{node}")
}

async fn call<S: Machine>(client: Client<S>, kind: CallKind, input: Bytes) -> Result<Value, ServiceError> {
    let output = match kind {
        CallKind::Command => {
            let command: S::Command = decode_command(&input).map_err(ServiceError::not_done)?;
            Value::of(&client.propose(command).await?)
        }
        CallKind::Query => Value::of(&client.query(decode(&input).map_err(ServiceError::not_done)?).await?),
    };
    output.map_err(ServiceError::unknown)
}
