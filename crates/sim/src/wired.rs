use quorate_core::{Core, Time};

use crate::node::{Action, Event, Node};

/// Maps a sans-IO [`Core`]'s inputs and outputs to simulator events and actions.
///
/// Wrap the core in [`Wired`] to run it in a [`World`](crate::World) or an [`Explorer`](crate::explore::Explorer).
///
/// ```
/// use std::collections::VecDeque;
/// use quorate_sim::node::{Core, Wired, Wiring};
/// use quorate_sim::{Action, Event, NodeId, Time};
/// # #[derive(Clone)]
/// struct Counter { sum: u64, out: VecDeque<Output> }
/// enum Input { Add { number: u64 }, Told(u64), Deadline }
/// # #[derive(Clone)]
/// enum Output { Tell { to: NodeId, number: u64 }, Event(&'static str) }
/// # impl Core for Counter {
/// #     type Input = Input;
/// #     type Output = Output;
/// #     fn handle(&mut self, _: Time, input: Input) {
/// #         match input {
/// #             Input::Told(number) => self.sum += number,
/// #             Input::Add { number } => self.out.push_back(Output::Tell { to: NodeId::new(2), number }),
/// #             Input::Deadline => {}
/// #         }
/// #     }
/// #     fn poll(&mut self) -> Option<Output> { self.out.pop_front() }
/// #     fn deadline(&self) -> Option<Time> { None }
/// #     fn fingerprint(&self) -> u64 { self.sum }
/// # }
/// impl Wiring for Counter {
///     type Message = u64;
///     type Task = u64;
///     fn input(event: Event<Wired<Self>>) -> Input {
///         match event {
///             Event::Message { message, .. } => Input::Told(message),
///             Event::Task(number) => Input::Add { number },
///             Event::Deadline => Input::Deadline,
///         }
///     }
///     fn action(output: Output) -> Option<Action<Wired<Self>>> {
///         match output {
///             Output::Tell { to, number } => Some(Action::Send { to, message: number }),
///             Output::Event(_) => None,
///         }
///     }
/// }
/// # use quorate_sim::{Swarm, World};
/// # use quorate_sim::traces::Trace;
/// let mut world = World::new(&mut Swarm::from_seed(1), &Trace::new(0), |_start| {
///     Ok(Wired(Counter { sum: 0, out: VecDeque::new() }))
/// });
/// world.add(1)?;
/// world.add(2)?;
/// world.task(NodeId::new(1), std::time::Duration::ZERO, 5);
/// world.run_until(Time::from_millis(1))?;
/// assert_eq!(world.node(NodeId::new(2)).map(|node| node.0.sum), Some(5));
/// # Ok::<(), quorate_sim::Violation>(())
/// ```
pub trait Wiring: Core + Sized {
    /// A message between nodes.
    type Message: Clone + std::fmt::Debug;
    /// A local event, such as an I/O completion or a client request.
    type Task: std::fmt::Debug;

    /// Converts a simulator event to a core input.
    fn input(event: Event<Wired<Self>>) -> Self::Input;

    /// Converts a core output to an action, or returns `None` to ignore it. Map a write to an
    /// [`Action::After`] whose task is the completion.
    fn action(output: Self::Output) -> Option<Action<Wired<Self>>>;
}

/// An adapter that runs a [`Wiring`] core as a [`Node`].
///
/// To add a simulated disk or an application, implement [`Node`] directly, as `examples/hello_disk.rs` does.
#[doc(alias = "adapter")]
#[derive(Clone, Debug)]
pub struct Wired<C>(pub C);

impl<C: Wiring> Node for Wired<C> {
    type Message = C::Message;
    type Task = C::Task;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        self.0.handle(now, C::input(event));
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        // An output that maps to no action must not end the polling.
        loop {
            if let Some(action) = C::action(self.0.poll()?) {
                return Some(action);
            }
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.0.deadline()
    }

    fn fingerprint(&self) -> u64 {
        self.0.fingerprint()
    }
}
