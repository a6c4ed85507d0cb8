//! Revocation lists, SPIFFE IDs, and the checks on certificates and keys when they are loaded.

use quorate_core::NodeId;
use quorate_net::tls::{ClusterNames, Tls, TlsConfig, TlsMaterial};
use quorate_test_support::warnings::Warnings;
use quorate_transport::PeerEvent;
use quorate_transport::error::{Mistrust, Refusal};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, SanType};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::roads::{Authority, CLUSTER, ONE, SECURE, TWO, builder, soon, tls};

/// Checks what node 1 finds when it dials node 2, over TLS and QUIC.
async fn assert_verdict(one: &Tls, two: &Tls, expected: Result<(), Mistrust>, case: &str) {
    for road in SECURE {
        let (one, two) = (road.start(builder(ONE), one).await, road.start(builder(TWO), two).await);
        one.set_peer(TWO, two.local_addr());
        let verdict = match soon(one.events().next()).await {
            Some(PeerEvent::Up { .. }) => Ok(()),
            Some(PeerEvent::Refused { why: Refusal::Untrusted(why), .. }) => Err(why),
            other => panic!("{other:?}"),
        };
        assert_eq!(verdict, expected, "{case} over {road:?}");
    }
}

fn serial(number: u64) -> impl FnOnce(&mut CertificateParams) {
    move |params| params.serial_number = Some(number.into())
}

fn load(material: TlsMaterial) -> Result<Tls, String> {
    Tls::new(ClusterNames(CLUSTER), material, TlsConfig::default()).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_certificate_in_any_list_is_refused_on_either_side() {
    let authority = Authority::new();
    let [other, revoking, third] = [76, 77, 78].map(|number| authority.revoking(number));
    let foreign = Authority::named("another").revoking(1);
    let numbered = |number| tls(authority.material_with(&[1, 2], serial(number)));
    for (case, lists) in [
        ("second", format!("{other}{revoking}")),
        ("first", format!("{revoking}{other}")),
        ("among others", format!("{foreign}{other}{revoking}{third}")),
        ("after other text", format!("{other}list: {revoking}")),
        ("after a byte order mark", format!("{other}\u{feff}{revoking}")),
        ("after a file without a last line end", format!("{}{revoking}", other.trim_end())),
    ] {
        let checking = tls(authority.material_with(&[1, 2], |_| {}).with_revocations(lists).expect(case));
        assert_verdict(&checking, &numbered(77), Err(Mistrust::Revoked), case).await;
        assert_verdict(&numbered(77), &checking, Err(Mistrust::OursRefused), case).await;
        assert_verdict(&checking, &numbered(1), Ok(()), case).await;
        assert_verdict(&numbered(1), &checking, Ok(()), case).await;
    }
}

#[tokio::test]
async fn an_intermediate_in_a_later_list_is_refused() {
    let root = Authority::named("root");
    let issuer = root.intermediate(77);
    let (certificate, key) = issuer.issue(&[1, 2], |_| {});
    let material = TlsMaterial::from_pem(certificate + &issuer.pem(), key, root.pem()).unwrap();
    for (number, verdict) in [(77, Err(Mistrust::Revoked)), (78, Ok(()))] {
        let lists = [root.revoking(76), issuer.revoking(1), root.revoking(number)].concat();
        let checking = tls(material.clone().with_revocations(lists).unwrap());
        assert_verdict(&checking, &tls(material.clone()), verdict, "intermediate").await;
    }
}

#[tokio::test]
async fn two_keys_of_one_issuer_name_each_have_their_own_lists() {
    let (old, new) = (Authority::new(), Authority::new());
    let material = |authority: &Authority, number| {
        let (certificate, key) = authority.issue(&[1, 2], serial(number));
        TlsMaterial::from_pem(certificate, key, old.pem() + &new.pem()).unwrap()
    };
    let checking = |lists: &[String]| tls(material(&old, 9).with_revocations(lists.concat()).unwrap());
    let both = checking(&[old.revoking(1), new.revoking(2), new.revoking(3)]);
    let revoked = Err(Mistrust::Revoked);
    for (authority, number, verdict) in
        [(&old, 1, revoked), (&old, 2, Ok(())), (&new, 1, Ok(())), (&new, 3, revoked)]
    {
        assert_verdict(&both, &tls(material(authority, number)), verdict, &format!("serial {number}")).await;
    }
    let uncovered = checking(&[old.revoking(1), old.revoking(2)]);
    assert_verdict(&tls(material(&new, 5)), &uncovered, Err(Mistrust::OursRefused), "no list").await;
}

#[tokio::test]
async fn reloading_a_certificate_that_peers_would_reject_keeps_the_old_one() {
    let authority = Authority::new();
    let running = authority.tls(2);
    let changed = |change: fn(&mut CertificateParams)| authority.material_with(&[2], change);
    for (material, cause) in [
        (authority.expired(2), "expired"),
        (changed(|params| params.not_before = rcgen::date_time_ymd(2200, 1, 1)), "not valid for another"),
        (
            changed(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
            "lacks clientAuth",
        ),
        (changed(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)), "CA certificate"),
    ] {
        let error = running.reload(material).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
    assert_verdict(&authority.tls(1), &running, Ok(()), "the old certificate").await;
    let revoking_itself = authority.material_with(&[2], serial(77)).with_revocations(authority.revoking(77));
    running.reload(revoking_itself.unwrap()).expect("new lists are always applied");
}

#[test]
fn starting_with_an_expired_certificate_is_logged() {
    let logs = Warnings::capture();
    load(Authority::new().expired(1)).expect("a later reload can repair it");
    logs.assert_has("expired");
}

#[tokio::test]
async fn a_certificate_for_one_side_is_logged_and_serves_that_side() {
    let logs = Warnings::capture();
    let authority = Authority::new();
    let only = |usage| authority.material_with(&[1, 2], |params| params.extended_key_usages = vec![usage]);
    let (client, server) =
        (only(ExtendedKeyUsagePurpose::ClientAuth), only(ExtendedKeyUsagePurpose::ServerAuth));
    let (dialling, accepting) = (tls(client.clone()), tls(server.clone()));
    logs.assert_has("lacks clientAuth");
    logs.assert_has("lacks serverAuth");
    assert_verdict(&dialling, &accepting, Ok(()), "one usage each").await;
    accepting.reload(server).expect("the same usage");
    assert!(accepting.reload(client).is_err());
    assert!(dialling.reload(only(ExtendedKeyUsagePurpose::CodeSigning)).is_err());
}

#[test]
fn an_unsupported_format_is_named() {
    let authority = Authority::new();
    let (certificate, key) = authority.issue(&[1], |_| {});
    let headers = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n";
    for (key, cause) in [
        (key.replace("PRIVATE", "ENCRYPTED PRIVATE").into_bytes(), "key is encrypted"),
        (
            key.replace("PRIVATE", "EC PRIVATE").replacen("KEY-----", headers, 1).into_bytes(),
            "key is encrypted",
        ),
        (vec![0x30, 3, 2, 1, 3], "PKCS #12"),
        (key.as_bytes()[..100].to_vec(), "no matching END line"),
    ] {
        let error = TlsMaterial::from_pem(&certificate, key, authority.pem()).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn files_work_as_other_programs_save_them() {
    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(bytes).collect()
    }
    type Form = fn(&str) -> Vec<u8>;
    let forms: [(&str, Form); 10] = [
        ("Notepad", |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into()),
        ("PowerShell", |text| utf16(text, u16::to_le_bytes)),
        ("big-endian UTF-16", |text| utf16(text, u16::to_be_bytes)),
        ("indented YAML", |text| format!("  {}", text.replace('\n', " \n\t ")).into()),
        ("folded YAML", |text| text.replace('\n', " ").into()),
        ("no line ends", |text| text.replace('\n', "").into()),
        ("an env file", |text| format!("{text:?}").into()),
        ("a Kubernetes secret", |text| base64(text.as_bytes()).into()),
        ("openssl pkcs12", |text| format!("Bag Attributes\n  friendlyName: nöde\n{text}").into()),
        ("a comment", |text| format!("# -----BEGIN CERTIFICATE-----\n{text}").into()),
    ];
    let authority = Authority::new();
    let (certificate, key) = authority.issue(&[1], |_| {});
    let (roots, list) = (Authority::named("another").pem() + &authority.pem(), authority.revoking(77));
    let mut cases = Vec::from(
        forms.map(|(case, form)| (case, [&certificate, &key, &roots, &list].map(|text| form(text)))),
    );
    let der = |text: &str| CertificateDer::from_pem_slice(text.as_bytes()).unwrap().to_vec();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap().secret_der().to_vec();
    let list = CertificateRevocationListDer::from_pem_slice(list.as_bytes()).unwrap().to_vec();
    cases.push(("DER", [der(&certificate), key, der(&authority.pem()), list]));
    for (case, [certificate, key, roots, list]) in cases {
        let material =
            TlsMaterial::from_pem(certificate, key, roots).expect(case).with_revocations(list).expect(case);
        assert_verdict(&tls(material), &authority.tls(2), Ok(()), case).await;
    }
}

fn base64(bytes: &[u8]) -> String {
    let digits: Vec<char> = ('A'..='Z').chain('a'..='z').chain('0'..='9').chain(['+', '/']).collect();
    let encode = |chunk: &[u8]| {
        let bits = (0..3).fold(0, |bits, at| bits << 8 | usize::from(*chunk.get(at).unwrap_or(&0)));
        [0, 1, 2, 3].map(|at| if at <= chunk.len() { digits[bits >> (18 - 6 * at) & 63] } else { '=' })
    };
    bytes.chunks(3).flat_map(encode).collect()
}

#[tokio::test]
async fn a_root_that_is_commented_out_is_not_trusted() {
    let (ours, retired) = (Authority::new(), Authority::named("retired"));
    let (certificate, key) = ours.issue(&[1], |_| {});
    let twice = retired.pem().repeat(2);
    for commented in [twice.replace('\n', "\n# "), twice.replace('\n', " ")] {
        let material = TlsMaterial::from_pem(&certificate, &key, format!("# {commented}\n{}", ours.pem()));
        assert_verdict(&tls(material.unwrap()), &retired.tls(2), Err(Mistrust::UnknownIssuer), "comment")
            .await;
    }
}

#[tokio::test]
async fn a_spiffe_id_is_bound_to_its_node() {
    let (ours, others) = (Authority::new(), Authority::named("another"));
    let svid = |authority: &Authority, ids: &[&str]| {
        let uri = |id: &&str| SanType::URI(format!("spiffe://{id}").try_into().unwrap());
        let material =
            authority.material_with(&[], |params| params.subject_alt_names = ids.iter().map(uri).collect());
        Tls::new(|node: NodeId| format!("spiffe://shop.test/db/{node}"), material, TlsConfig::default())
            .unwrap()
    };
    let (one, two) = (svid(&ours, &["shop.test/db/1"]), svid(&ours, &["shop.test/db/2"]));
    assert_verdict(&one, &two, Ok(()), "the right IDs").await;
    assert_verdict(&two, &two, Err(Mistrust::OursRefused), "another client").await;
    assert_verdict(&one, &svid(&others, &["shop.test/db/2"]), Err(Mistrust::UnknownIssuer), "another CA")
        .await;
    assert_verdict(&one, &ours.tls(2), Err(Mistrust::WrongName), "a DNS name").await;
    for ids in [
        &["shop.test/db/22"][..],
        &["shop.test/DB/2"],
        &["mall.test/db/2"],
        &["shop.test/db/2", "shop.test/db/3"],
    ] {
        assert_verdict(&one, &svid(&ours, ids), Err(Mistrust::WrongName), &ids.join(" ")).await;
    }
    for road in SECURE {
        crate::seeds::assert_joins(
            road.start(builder(ONE), &one).await,
            road.start(builder(TWO), &two).await,
        )
        .await;
    }
}
