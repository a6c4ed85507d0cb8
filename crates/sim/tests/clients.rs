//! Simulated clients record responses, and record an unknown outcome if none arrives.

use std::time::Duration;

use quorate_core::{Rng, Time};
use quorate_sim::check::history::Reply;
use quorate_sim::check::{Budget, Call, Register, Value};
use quorate_sim::clients::{Answers, Asked, Clients, RequestId};
use quorate_sim::faults::{Recurrence, Victim};
use quorate_sim::{Action, Event, Faults, Node, Run, Seeds, Violation, World};

/// How the test server behaves.
#[derive(Clone, Copy, PartialEq)]
enum Behaviour {
    /// Keeps acknowledged writes.
    Honest,
    /// Loses all writes in a crash.
    Forgetful,
    /// Writes but never responds.
    Silent,
}

struct Server {
    manners: Behaviour,
    value: Value,
    answers: Answers,
}

impl Node for Server {
    type Message = ();
    type Task = (RequestId, Call);

    fn handle(&mut self, _: Time, event: Event<Self>) {
        match event {
            Event::Task((request, Call::Write(value))) => {
                self.value = value;
                if self.manners != Behaviour::Silent {
                    self.answers.done(request, Value::Nil);
                }
            }
            Event::Task((request, Call::Read)) => self.answers.done(request, self.value.clone()),
            _ => {}
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        None
    }

    fn deadline(&self) -> Option<Time> {
        None
    }
}

fn ask(rng: &mut Rng, request: RequestId) -> Asked<Call, (RequestId, Call)> {
    let call = if rng.chance(500_000) { Call::Read } else { Call::Write((request.0 as i64).into()) };
    Asked { key: Value::Nil, call: call.clone(), task: (request, call) }
}

fn scenario(run: &mut Run, manners: Behaviour) -> Result<Clients, Violation> {
    let mut clients = Clients::new(&mut run.swarm, 3);
    let answers = clients.answers();
    let mut world = World::new(&mut run.swarm, &run.trace, move |start| {
        let kept = start.previous.filter(|_| manners != Behaviour::Forgetful);
        let value = kept.map_or(Value::Nil, |previous: Server| previous.value);
        Ok(Server { manners, value, answers: answers.clone() })
    });
    world.add(1)?;
    let (every, lasting) = (Duration::from_millis(300), Duration::from_millis(1)..Duration::from_millis(50));
    let crashes = Some(Recurrence { every, lasting });
    world.unleash(Faults { crashes, victims: vec![Victim::One], ..Faults::none() });
    clients.run(&mut world, Time::from_millis(3_000), ask)?;
    world.heal()?;
    clients.finish(&mut world)?;
    assert_eq!(clients.waiting(), 0);
    clients.recorder().demand_linearizable(&Register::default(), &Budget::default(), &run.trace)?;
    Ok(clients)
}

#[test]
fn a_durable_server_is_linearizable_and_a_volatile_one_is_not() {
    Seeds::exactly(0..20, "").run_twice(|run| scenario(run, Behaviour::Honest).map(drop)).unwrap();
    let failure =
        Seeds::exactly(0..20, "").run(|run| scenario(run, Behaviour::Forgetful).map(drop)).unwrap_err();
    assert_eq!((failure.violation.invariant.as_str(), failure.replayed), ("history is linearizable", true));
    let shrunk = failure.shrunk.as_ref().expect("few requests are enough");
    assert!(shrunk.tasks * 2 < failure.tasks && shrunk.faults < failure.faults, "{failure}");
}

#[test]
fn a_timed_out_request_is_unknown_and_its_client_gets_a_new_process_id() {
    let silent = |run: &mut Run| {
        let clients = scenario(run, Behaviour::Silent)?;
        let history = clients.recorder().history();
        let operations = history.operations();
        assert!(operations.len() > 10 && clients.requests() >= operations.len() as u64);
        for write in operations.iter().filter(|operation| matches!(operation.call, Call::Write(_))) {
            assert!(matches!(write.reply, Reply::Unknown), "{write:?}");
            let later = operations.iter().filter(|other| other.process == write.process);
            assert_eq!(later.map(|other| other.invoked).max(), Some(write.invoked), "{write:?}");
        }
        assert!(operations.iter().any(|operation| matches!(operation.reply, Reply::Returned { .. })));
        Ok(())
    };
    Seeds::exactly(0..5, "").run(silent).unwrap();
}
