//! Compiles only if each crate's `handle` module has the same shared names.

macro_rules! check_exports {
    ($($module:ident: $($path:ident)::+,)+) => {$(
        #[expect(unused_imports, reason = "the import is the check")]
        mod $module {
            use $($path)::+::handle::{
                Checkable, Events, Handle, HasOutcome, InvalidConfig, Lagged, Outcome, Stop, Unhealthy, Watch,
            };
        }
    )+};
}

check_exports! {
    balance: quorate_balance,
    cqrs: quorate_cqrs,
    discovery: quorate_discovery,
    failure_detector: quorate_failure_detector,
    kv: quorate_kv,
    membership: quorate_membership,
    messaging: quorate_messaging,
    multi_leader: quorate_multi_leader,
    net: quorate_net,
    partition: quorate_partition,
    quorum: quorate_quorum,
    raft: quorate_raft,
    sharded: quorate_sharded,
    single_leader: quorate_single_leader,
}
