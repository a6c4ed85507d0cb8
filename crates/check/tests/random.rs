use quorate_check::history::{Operation, Reply};
use quorate_check::{Call, History, Model, Value};
use quorate_core::Rng;

/// The generators for a model's random histories.
pub(crate) struct Shape {
    /// Generates a call. The number is unique within a history.
    pub(crate) call: fn(&mut Rng, i64) -> Call,
    /// Generates a response to the call, which may be illegal.
    pub(crate) response: fn(&mut Rng, &Call) -> Value,
    /// How many objects there are.
    pub(crate) objects: u64,
}

/// Generates up to eight operations. It starts from a valid history, then replaces some responses, makes some
/// outcomes unknown or failed, and varies the times.
pub(crate) fn history<M>(model: &M, shape: &Shape, rng: &mut Rng) -> History
where
    M: Model<Input = Call, Output = Value>,
{
    let count = 2 + rng.index(7);
    let processes = 1 + rng.range(0..4);
    let width = [20, 60, 200][rng.index(3)];
    let corruption = [0, 100_000, 300_000][rng.index(3)];
    let timeouts = [0, 200_000][rng.index(2)];
    let mut states = vec![model.initial(); shape.objects as usize];
    let mut operations: Vec<Operation> = Vec::new();
    for number in 0..count {
        let object = rng.range(0..shape.objects);
        let call = (shape.call)(rng, number as i64 + 1);
        let time = 1_000 + 50 * number as u64;
        let invoked = time - rng.range(0..width);
        let mut output = legal(model, &states[object as usize], shape, &call, rng);
        if let Some(output) = &output {
            let after = model.step(&states[object as usize], &call, Some(output));
            states[object as usize] = after.expect("the response is legal");
        }
        if output.is_none() || rng.chance(corruption) {
            output = Some((shape.response)(rng, &call));
        }
        let reply = match output {
            _ if rng.chance(timeouts) => Reply::Unknown,
            _ if rng.chance(30_000) => Reply::Failed,
            Some(output) => Reply::Returned { at: time + rng.range(0..width), output },
            None => Reply::Unknown,
        };
        let key = Value::Int(object as i64);
        operations.push(Operation { process: rng.range(0..processes), key, call, invoked, reply });
    }
    operations.into_iter().collect()
}

fn legal<M>(model: &M, state: &M::State, shape: &Shape, call: &Call, rng: &mut Rng) -> Option<Value>
where
    M: Model<Input = Call, Output = Value>,
{
    for _ in 0..60 {
        let response = (shape.response)(rng, call);
        if model.step(state, call, Some(&response)).is_some() {
            return Some(response);
        }
    }
    None
}

fn small(rng: &mut Rng) -> Value {
    Value::Int(rng.range(0..3) as i64)
}

fn small_or_nil(rng: &mut Rng) -> Value {
    if rng.chance(200_000) { Value::Nil } else { small(rng) }
}

fn subset(rng: &mut Rng) -> Value {
    let bits = rng.range(0..8);
    Value::set((0..3i64).filter(|bit| bits & 1 << bit != 0))
}

fn few(rng: &mut Rng) -> Vec<i64> {
    let length = rng.index(4);
    (0..length).map(|_| rng.range(0..2) as i64).collect()
}

fn boolean(rng: &mut Rng) -> Value {
    Value::Bool(rng.chance(500_000))
}

pub(crate) const REGISTER: Shape = Shape {
    call: |rng, _| if rng.chance(500_000) { Call::Read } else { Call::Write(small(rng)) },
    response: |rng, call| if *call == Call::Read { small_or_nil(rng) } else { Value::Nil },
    objects: 2,
};

pub(crate) const UNIQUE_REGISTER: Shape = Shape {
    call: |rng, number| if rng.chance(600_000) { Call::Read } else { Call::Write(number.into()) },
    response: |rng, call| match call {
        Call::Read if rng.chance(150_000) => Value::Nil,
        Call::Read => Value::Int(1 + rng.range(0..8) as i64),
        _ => Value::Nil,
    },
    objects: 1,
};

pub(crate) const CAS_REGISTER: Shape = Shape {
    call: |rng, _| match rng.index(3) {
        0 => Call::Read,
        1 => Call::Write(small(rng)),
        _ => Call::Cas { expected: small_or_nil(rng), new: small(rng) },
    },
    response: |rng, call| match call {
        Call::Read => small_or_nil(rng),
        Call::Cas { .. } => boolean(rng),
        _ => Value::Nil,
    },
    objects: 1,
};

pub(crate) const KV: Shape = Shape {
    call: |rng, _| {
        let text = |rng: &mut Rng| Value::from(["a", "b", ""][rng.index(3)]);
        match rng.index(8) {
            0..3 => Call::Read,
            3 => Call::Write(text(rng)),
            4 => Call::Cas { expected: text(rng), new: text(rng) },
            _ => Call::Append(text(rng)),
        }
    },
    response: |rng, call| match call {
        Call::Read if rng.chance(50_000) => Value::Nil,
        Call::Read => few(rng).iter().map(|bit| ["a", "b"][*bit as usize]).collect::<String>().into(),
        Call::Cas { .. } => boolean(rng),
        _ => Value::Nil,
    },
    objects: 2,
};

pub(crate) const COUNTER: Shape = Shape {
    call: |rng, _| match rng.index(3) {
        0 => Call::Read,
        1 => Call::Increment(rng.range(0..3) as i64),
        _ => Call::Increment(rng.range(0..4) as i64 - 2),
    },
    response: |rng, call| match call {
        Call::Read => Value::Int(rng.range(0..9) as i64 - 3),
        _ if rng.chance(200_000) => Value::Int(rng.range(0..9) as i64 - 3),
        _ => Value::Nil,
    },
    objects: 1,
};

pub(crate) const QUEUE: Shape = Shape {
    call: |rng, number| match rng.index(4) {
        0 => Call::Enqueue(small(rng)),
        1 => Call::Enqueue((number + 3).into()),
        _ => Call::Dequeue,
    },
    response: |rng, call| match call {
        Call::Dequeue if rng.chance(200_000) => Value::Nil,
        Call::Dequeue => Value::Int(rng.range(0..12) as i64),
        _ => Value::Nil,
    },
    objects: 1,
};

pub(crate) const UNIQUE_QUEUE: Shape = Shape {
    call: |rng, number| if rng.chance(500_000) { Call::Enqueue(number.into()) } else { Call::Dequeue },
    response: |rng, call| match call {
        Call::Dequeue if rng.chance(150_000) => Value::Nil,
        Call::Dequeue => Value::Int(1 + rng.range(0..8) as i64),
        _ => Value::Nil,
    },
    objects: 1,
};

pub(crate) const SET: Shape = Shape {
    call: |rng, _| match rng.index(6) {
        0 => Call::Read,
        1 => Call::Contains(small(rng)),
        2 => Call::Remove(small(rng)),
        _ => Call::Add(small(rng)),
    },
    response: |rng, call| match call {
        Call::Read => subset(rng),
        Call::Contains(_) if rng.chance(800_000) => boolean(rng),
        _ if rng.chance(300_000) => boolean(rng),
        _ => Value::Nil,
    },
    objects: 1,
};

pub(crate) const LOCK: Shape = Shape {
    call: |rng, _| if rng.chance(500_000) { Call::Acquire } else { Call::Release },
    response: |rng, _| if rng.chance(300_000) { Value::Bool(false) } else { Value::Bool(true) },
    objects: 1,
};

pub(crate) const APPEND_LIST: Shape = Shape {
    call: |rng, _| {
        if rng.chance(500_000) { Call::Read } else { Call::Append(Value::Int(rng.range(0..2) as i64)) }
    },
    response: |rng, call| if *call == Call::Read { Value::list(few(rng)) } else { Value::Nil },
    objects: 2,
};

/// One entry that is often overwritten, sometimes with a value that is not text. It has no compare-and-set.
pub(crate) const BLIND_KV: Shape = Shape {
    call: |rng, _| match rng.index(8) {
        0..3 => Call::Read,
        3..5 => {
            Call::Write(["a".into(), "b".into(), "".into(), Value::Nil, Value::Int(1)][rng.index(5)].clone())
        }
        _ => Call::Append(["a", "b"][rng.index(2)].into()),
    },
    objects: 1,
    ..KV
};

/// One string of non-empty pieces, some of which are prefixes or concatenations of others.
pub(crate) const PIECES_KV: Shape = Shape {
    call: |rng, _| {
        let piece = ["a", "b", "ab", "ba"][rng.index(4)].into();
        match rng.index(8) {
            0..4 => Call::Read,
            4 => Call::Write(piece),
            _ => Call::Append(piece),
        }
    },
    objects: 1,
    ..KV
};
