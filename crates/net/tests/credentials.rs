//! Clients' secrets and certificates, and their revocation.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use quorate_net::Endpoint;
use quorate_net::bulk::BulkOpen;
use quorate_net::tls::{Access, ClusterNames, NodeNames, Secret, Tls};
use quorate_transport::{
    Body, CallError, Handler, Incoming, Message, NodeIdentity, ProtocolId, Status, Transport,
};
use rcgen::SanType;

use crate::roads::{Authority, CLUSTER, Echo, ONE, PROTOCOL, SECURE, TWO, builder, echoed, soon, tls};

const LEVELS: [Access; 3] = [Access::Read, Access::Write, Access::Administer];
const OPEN: ProtocolId = ProtocolId::new(0x8001);

struct TellsAccess;

#[async_trait::async_trait]
impl Handler for TellsAccess {
    fn accepts_clients(&self) -> bool {
        true
    }

    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        Ok(call.access.to_string().into())
    }
}

async fn access_of(client: &Endpoint) -> Result<String, CallError> {
    Ok(String::from_utf8(soon(client.call(ONE, Message::new(OPEN, ""))).await?.to_vec()).unwrap())
}

fn text(access: Access) -> String {
    access.to_string().repeat(8)
}

fn secret(own: Access, clients: &[Access]) -> Secret {
    clients.iter().fold(Secret::new(text(own)).unwrap(), |all, it| all.with_clients(*it, text(*it)).unwrap())
}

fn with_secret(own: Access, clients: &[Access]) -> Tls {
    Tls::with_secret(&secret(own, clients)).unwrap()
}

fn with_certificate(authority: &Authority, access: Access) -> Tls {
    tls(authority.material_with(&[], |params| {
        let name = ClusterNames(CLUSTER).client_names(access).remove(0);
        params.subject_alt_names.push(SanType::DnsName(name.try_into().unwrap()));
        params.serial_number = Some((access as u64 + 1).into());
    }))
}

#[tokio::test]
async fn a_client_has_its_level_and_cannot_act_as_the_member_whose_id_it_claims() {
    let authority = Authority::new();
    for (road, access) in SECURE.iter().flat_map(|road| LEVELS.map(|access| (road, access))) {
        let shared = with_secret(Access::Member, &LEVELS);
        for [first, second, client] in [
            [shared.clone(), shared, with_secret(access, &[])],
            [authority.tls(1), authority.tls(2), with_certificate(&authority, access)],
        ] {
            let (one, two) =
                (road.start(builder(ONE), &first).await, road.start(builder(TWO), &second).await);
            let ((echo, _closed), _back) = (Echo::register(&one), Echo::register(&two));
            let _open = one.register(OPEN, Arc::new(TellsAccess)).unwrap();
            let client = road.start(builder(TWO).boot(99.into()), &client).await;
            for caller in [&two, &client] {
                soon(caller.dial(one.local_addr())).await.unwrap();
            }
            client.try_send(ONE, Message::new(PROTOCOL, "")).unwrap();
            assert!(
                client
                    .call(ONE, Message::new(PROTOCOL, ""))
                    .await
                    .unwrap_err()
                    .to_string()
                    .contains("for members")
            );
            assert!(
                client
                    .open_bulk(ONE, BulkOpen::new(PROTOCOL, ""))
                    .await
                    .unwrap_err()
                    .to_string()
                    .contains("`member` access")
            );
            assert_eq!((echo.count(), echo.messages()), (0, vec![]));
            assert_eq!(
                (access_of(&client).await.unwrap(), access_of(&two).await.unwrap()),
                (access.to_string(), "member".into())
            );
            assert!(soon(one.dial(client.local_addr())).await.is_err());
            echoed(&one, TWO, "only the member echoes").await;
        }
    }
}

#[tokio::test]
async fn a_reload_disconnects_the_revoked_client_and_no_other() {
    let authority = Authority::new();
    for (road, has_secret) in SECURE.iter().flat_map(|road| [(road, true), (road, false)]) {
        let server = if has_secret { with_secret(Access::Member, &LEVELS) } else { authority.tls(1) };
        let (one, mut clients) = (road.start(builder(ONE), &server).await, Vec::new());
        let _open = one.register(OPEN, Arc::new(TellsAccess)).unwrap();
        for (id, access) in (10..).zip(LEVELS) {
            let tls =
                if has_secret { with_secret(access, &[]) } else { with_certificate(&authority, access) };
            clients.push(road.start(builder(id.into()), &tls).await);
            soon(clients.last().unwrap().dial(one.local_addr())).await.unwrap();
        }
        match has_secret {
            true => server.reload_secret(&secret(Access::Member, &LEVELS[1..])).unwrap(),
            false => {
                server.reload(authority.material(1).with_revocations(authority.revoking(1)).unwrap()).unwrap()
            }
        }
        assert!(
            access_of(&clients[0]).await.is_err() && soon(clients[0].dial(one.local_addr())).await.is_err()
        );
        assert_eq!(access_of(&clients[1]).await.unwrap(), "write");
    }
}

#[tokio::test]
async fn a_members_old_secret_lasts_until_its_connections_are_closed() {
    for road in SECURE {
        let [ours, theirs] = [(); 2].map(|()| with_secret(Access::Member, &[]));
        let (one, two) = (road.start(builder(ONE), &ours).await, road.start(builder(TWO), &theirs).await);
        let _open = one.register(OPEN, Arc::new(TellsAccess)).unwrap();
        soon(two.dial(one.local_addr())).await.unwrap();
        assert_eq!(ours.close_revoked(), 0);
        ours.reload_secret(&Secret::new("n".repeat(32)).unwrap()).unwrap();
        assert_eq!(access_of(&two).await.unwrap(), "member");
        assert_eq!(ours.close_revoked(), 1);
        assert!(access_of(&two).await.is_err());
    }
}

#[test]
fn a_secret_has_one_level() {
    let listed = || secret(Access::Member, &[Access::Read]);
    for (access, other) in
        [(Access::Write, Access::Member), (Access::Write, Access::Read), (Access::Member, Access::Write)]
    {
        assert!(listed().with_clients(access, text(other)).is_err());
    }
}
