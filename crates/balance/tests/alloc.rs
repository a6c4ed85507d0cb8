//! Picks allocate nothing. This binary replaces the global allocator.

use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_balance::{Backend, Balance, Balancer, Config, Policy, Tried};
use tower::{Service, service_fn};

#[test]
fn picks_retries_and_service_calls_allocate_nothing() {
    use Policy::*;
    for policy in [RoundRobin, WeightedRoundRobin, LeastRequests, PowerOfTwo, PeakEwma, Affinity] {
        for backends in [10u32, 100, 1_000] {
            let mut config = Config::from(policy);
            (config.zone, config.slow_start, config.seed) =
                (Some("0".into()), Duration::from_secs(60), Some(1));
            let balancer = Balancer::new(config).unwrap();
            let backend = |at: u32| Backend::new(at).with_weight(1 + at % 3).with_zone((at % 8).to_string());
            let connect = |_: u32| service_fn(|()| ready(Ok::<_, Infallible>(())));
            // The second half of the backends is in slow start.
            for count in [backends / 2, backends] {
                balancer.update_with((0..count).map(backend), connect).unwrap();
            }
            let mut service = Balance::new(balancer.clone());
            let _held = [(); 50].map(|()| balancer.pick().unwrap());
            let allocations = allocation_counter::measure(|| {
                for key in 0..200u8 {
                    balancer.pick().unwrap().success();
                    for mut tried in [Tried::new(), Tried::with_key([key])] {
                        (0..4).for_each(|_| balancer.pick_untried(&mut tried).unwrap().success());
                    }
                    service.call(()).now_or_never().unwrap().unwrap();
                }
            });
            assert_eq!(allocations.count_total, 0, "{policy:?} with {backends} backends");
        }
    }
}
