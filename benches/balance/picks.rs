//! Bare picks. Ours include the guard and its recorded success; pingora's return a copy of the backend.

use std::hint::black_box;
use std::net::SocketAddr;

use quorate_balance::{Backend, Balancer, Pick, Policy};
use quorate_benches::{cpu_nanos, measure, medians, on_threads, selected};

use crate::{COUNT, TURNS};

const POLICIES: [(&str, Policy); 6] = [
    ("round_robin", Policy::RoundRobin),
    ("weighted_round_robin", Policy::WeightedRoundRobin),
    ("least_requests", Policy::LeastRequests),
    ("power_of_two", Policy::PowerOfTwo),
    ("peak_ewma", Policy::PeakEwma),
    ("affinity", Policy::Affinity),
];

pub(crate) fn run(size: usize) {
    for (policy_name, policy) in POLICIES {
        let name = format!("balance/pick/{policy_name}/backends={size}");
        if !selected(&name) {
            continue;
        }
        let weight = |at: usize| if policy == Policy::WeightedRoundRobin { 1 + at as u32 % 5 } else { 1 };
        let address = |at: usize| SocketAddr::from(([127, 0, 0, 1], 1 + at as u16));
        let backends: Vec<_> =
            (0..size).map(|at| Backend::new(address(at)).with_weight(weight(at))).collect();
        let balancer = Balancer::new(policy).expect("valid config");
        balancer.update(backends.clone()).expect("short list");
        let pick = |key: u64| {
            let pick = if policy == Policy::Affinity {
                balancer.pick_by_key(key.to_le_bytes())
            } else {
                balancer.pick()
            };
            pick.expect("a usable backend")
        };
        // With all backends busy, least requests has to visit each one.
        let _busy: Vec<Pick<_>> = (0..2 * size as u64).map(pick).collect();
        let request = |key| {
            let mut pick = pick(key);
            black_box(pick.value());
            pick.success();
        };
        let count = if policy == Policy::LeastRequests { COUNT * 10 / size as u64 } else { COUNT };

        let allocations = allocation_counter::measure(|| (0..count).for_each(request)).count_total;
        measure(&format!("{name}/allocations"), allocations as f64 / count as f64, "allocations/op");
        for threads in [1, 2] {
            let name = format!("{name}/threads={threads}");
            let mut ours = || on_threads(threads, || cpu_nanos(count, request));
            #[cfg(feature = "pingora")]
            if let Some(select) = pingora::select(policy, &backends) {
                let [ours, peer] =
                    medians(TURNS, [&mut ours, &mut || on_threads(threads, || cpu_nanos(count, &select))]);
                quorate_benches::versus(&name, ours, peer, "pingora-load-balancing-0.9.1", "ns_cpu/op");
                continue;
            }
            measure(&name, medians(TURNS, [&mut ours])[0], "ns_cpu/op");
        }
    }
}

#[cfg(feature = "pingora")]
mod pingora {
    use futures::FutureExt;
    use pingora_load_balancing::discovery::Static;
    use pingora_load_balancing::selection::{BackendIter, BackendSelection, Consistent, RoundRobin};
    use pingora_load_balancing::{Backends, LoadBalancer};

    use super::{Backend, Policy, SocketAddr, black_box};

    type Select = Box<dyn Fn(u64) + Sync>;

    /// pingora's counterpart of a policy. It has no load-aware ones.
    pub(super) fn select(policy: Policy, backends: &[Backend<SocketAddr>]) -> Option<Select> {
        match policy {
            Policy::RoundRobin | Policy::WeightedRoundRobin => Some(build::<RoundRobin>(backends)),
            Policy::Affinity => Some(build::<Consistent>(backends)),
            _ => None,
        }
    }

    fn build<S>(backends: &[Backend<SocketAddr>]) -> Select
    where
        S: BackendSelection<Iter: BackendIter> + Send + Sync + 'static,
    {
        let backends = backends.iter().map(|backend| {
            pingora_load_balancing::Backend::new_with_weight(backend.name(), backend.weight() as usize)
                .expect("a socket address")
        });
        let balancer = LoadBalancer::<S>::from_backends(Backends::new(Static::new(backends.collect())));
        balancer.update().now_or_never().expect("a static list is ready").expect("a static list is valid");
        Box::new(move |key| {
            black_box(balancer.select(&key.to_le_bytes(), 256).expect("a usable backend"));
        })
    }
}
