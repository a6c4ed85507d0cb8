//! A shared secret in place of certificates.
#![allow(clippy::unwrap_used)]

use quorate_core::ClusterId;
use quorate_net::tls::{Secret, Tls, TlsError};
use quorate_net::{Endpoint, Handle};
use quorate_transport::Transport;
use quorate_transport::error::{AddressError, Mistrust, Refusal};

use crate::roads::{Authority, Echo, ONE, SECURE, TWO, builder, echoed, soon};
use crate::seeds::assert_joins;

/// One secret for each letter.
fn secret(letters: &str) -> Secret {
    Secret::new(Vec::from_iter(letters.chars().map(|letter| letter.to_string().repeat(32))).join(","))
        .unwrap()
}

fn tls(letters: &str) -> Tls {
    Tls::with_secret(&secret(letters)).unwrap()
}

async fn refusals(dialling: Endpoint, accepting: Endpoint) -> [Refusal; 2] {
    let dialled = soon(dialling.dial(accepting.local_addr())).await;
    let Err(AddressError::Refused { refusal, .. }) = dialled else { panic!("{dialled:?}") };
    let mut watch = accepting.watch();
    while accepting.status().incoming_refusal.is_none() {
        soon(watch.next()).await;
    }
    [refusal, accepting.status().incoming_refusal.unwrap()]
}

#[tokio::test]
async fn holders_of_a_secret_connect() {
    for road in SECURE {
        assert_joins(road.start(builder(ONE), &tls("a")).await, road.start(builder(TWO), &tls("a")).await)
            .await;
    }
}

#[tokio::test]
async fn both_sides_report_a_wrong_secret_or_cluster() {
    for road in SECURE {
        for (ours, theirs) in [("a", "b"), ("ab", "b"), ("a", "ba")] {
            let (one, two) =
                (road.start(builder(ONE), &tls(ours)).await, road.start(builder(TWO), &tls(theirs)).await);
            assert_eq!(
                refusals(one, two).await,
                [Refusal::Untrusted(Mistrust::WrongSecret); 2],
                "{road:?} {ours}"
            );
        }
        let foreign = road.start(Endpoint::builder(ClusterId::new(9), ONE), &tls("a")).await;
        let refusals = refusals(foreign, road.start(builder(TWO), &tls("a")).await).await;
        assert!(
            refusals.iter().all(|why| matches!(why, Refusal::WrongCluster { .. })),
            "{road:?} {refusals:?}"
        );
    }
}

#[tokio::test]
async fn both_sides_report_a_missing_secret() {
    let secure = async |node| builder(node).bind_tls("127.0.0.1:0", &tls("a")).await.unwrap();
    let plain = async |node| builder(node).bind("127.0.0.1:0").await.unwrap();
    assert_eq!(refusals(plain(ONE).await, secure(TWO).await).await, [Refusal::NotQuorate; 2]);
    assert_eq!(refusals(secure(ONE).await, plain(TWO).await).await, [Refusal::NotQuorate; 2]);
}

#[tokio::test]
async fn a_secret_and_certificates_admit_neither_each_other_nor_a_reload() {
    let authority = Authority::new();
    for road in SECURE {
        let (one, two) =
            (road.start(builder(ONE), &tls("a")).await, road.start(builder(TWO), &authority.tls(2)).await);
        for (from, to) in [(&one, &two), (&two, &one)] {
            let dialled = soon(from.dial(to.local_addr())).await;
            assert!(matches!(dialled, Err(AddressError::Refused { .. })), "{road:?} {dialled:?}");
        }
    }
    assert!(matches!(tls("a").reload(authority.material(1)), Err(TlsError::OtherKind)));
    assert!(matches!(authority.tls(1).reload_secret(&secret("a")), Err(TlsError::OtherKind)));
}

#[tokio::test]
async fn a_rotation_fails_no_call_and_ends_the_old_secret() {
    for road in SECURE {
        let contexts = [tls("a"), tls("a")];
        let (one, two) =
            (road.start(builder(ONE), &contexts[0]).await, road.start(builder(TWO), &contexts[1]).await);
        let _echoing = (Echo::register(&one), Echo::register(&two));
        soon(one.dial(two.local_addr())).await.unwrap();
        for (step, (letters, context)) in
            (3..).zip(["ab", "ba", "b"].iter().flat_map(|it| contexts.iter().map(move |tls| (it, tls))))
        {
            context.reload_secret(&secret(letters)).unwrap();
            let newcomer = road.start(builder(quorate_core::NodeId::new(step)), context).await;
            soon(newcomer.dial(one.local_addr())).await.unwrap();
            soon(newcomer.dial(two.local_addr())).await.unwrap();
            echoed(&one, TWO, "there").await;
            echoed(&two, ONE, "back").await;
        }
        let old = road.start(builder(99.into()), &tls("a")).await;
        assert_eq!(refusals(old, two).await, [Refusal::Untrusted(Mistrust::WrongSecret); 2]);
    }
}
