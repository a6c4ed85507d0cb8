//! The wire format, which no later version may change: readable examples, and hashes of ten thousand seeded
//! encodings of each type.

use std::hash::Hasher;

use quorate_core::{BootId, ClusterId, Fingerprint, NodeId, Rng};
use quorate_transport::{Body, NodeIdentity};

use super::{FrameWriter, Header, Kind};
use crate::frame::Class;
use crate::handshake::{Hello, Rejection};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn every_kind_of_frame_is_frozen() {
    let frozen = [
        (Kind::Hello, FROZEN_KINDS[0]),
        (Kind::OneWay, FROZEN_KINDS[1]),
        (Kind::Request, FROZEN_KINDS[2]),
        (Kind::Reply, FROZEN_KINDS[3]),
        (Kind::Failure, FROZEN_KINDS[4]),
        (Kind::Cancel, FROZEN_KINDS[5]),
        (Kind::Ping, FROZEN_KINDS[6]),
        (Kind::Pong, FROZEN_KINDS[7]),
        (Kind::Fragment, FROZEN_KINDS[8]),
        (Kind::Goaway, FROZEN_KINDS[9]),
        (Kind::Open, FROZEN_KINDS[10]),
        (Kind::Accept, FROZEN_KINDS[11]),
        (Kind::Data, FROZEN_KINDS[12]),
        (Kind::Credit, FROZEN_KINDS[13]),
        (Kind::Finish, FROZEN_KINDS[14]),
        (Kind::Done, FROZEN_KINDS[15]),
        (Kind::Reset, FROZEN_KINDS[16]),
    ];
    assert_eq!(frozen.len(), Kind::ALL.len());
    for (kind, expected) in frozen {
        let mut header = Header::of_request(kind, 0x4000_0007);
        header.len = 3;
        header.body_crc = crc32c::crc32c(b"abc");
        header.lane = 1;
        header.protocol = 0x8001;
        header.channel = 0x1122_3344_5566_7788;
        header.deadline_ms = 1500;
        assert_eq!(hex(&header.encode()[8..]), expected, "{kind:?}");
        assert_eq!(Header::decode(&header.encode()), Ok(header));
    }
}

#[test]
fn ten_thousand_headers_are_frozen() {
    let mut rng = Rng::from_seed(1);
    let mut hash = Fingerprint::default();
    for _ in 0..10_000 {
        let mut header = Header::of_request(Kind::ALL[rng.index(Kind::ALL.len())], rng.next_u64() as u32);
        header.len = rng.next_u64() as u32;
        header.body_crc = rng.next_u64() as u32;
        header.lane = rng.index(3) as u8 | if rng.chance(500_000) { Header::MORE } else { 0 };
        header.protocol = rng.next_u64() as u16;
        header.channel = rng.next_u64();
        header.deadline_ms = rng.next_u64() as u32;
        let bytes = header.encode();
        assert_eq!(Header::decode(&bytes), Ok(header));
        hash.write(&bytes);
    }
    assert_eq!(format!("{:016x}", hash.finish()), FROZEN_HEADERS);
}

#[test]
fn ten_thousand_frames_are_frozen() {
    let mut rng = Rng::from_seed(2);
    let mut hash = Fingerprint::default();
    for _ in 0..10_000 {
        let mut header = Header::of_request(Kind::ALL[rng.index(Kind::ALL.len())], rng.next_u64() as u32);
        header.lane = rng.index(3) as u8;
        let body: Vec<u8> = (0..rng.index(200)).map(|_| rng.next_u64() as u8).collect();
        let mut writer = FrameWriter::default();
        writer.push(header, &Body::from(body));
        hash.write(&super::tests::drained(&mut writer));
    }
    assert_eq!(format!("{:016x}", hash.finish()), FROZEN_FRAMES);
}

#[test]
fn ten_thousand_hellos_are_frozen() {
    let mut rng = Rng::from_seed(3);
    let mut hash = Fingerprint::default();
    for _ in 0..10_000 {
        let cluster = ClusterId::new(rng.next_u64());
        let node = NodeId::new(rng.next_u64());
        let identity = NodeIdentity::new(cluster, node, BootId::new(rng.next_u64()));
        let class = if rng.chance(500_000) { Class::Main } else { Class::Bulk };
        let mut hello =
            Hello::new(identity, NodeId::new(rng.next_u64()), class, rng.next_u64() as u32 as usize);
        hello.versions = (rng.next_u64() as u16, rng.next_u64() as u16);
        hello.objection = if rng.chance(500_000) { Rejection::Distrust } else { Rejection::None };
        hello.continues = rng.chance(500_000);
        hello.started = rng.next_u64();
        let bytes = hello.encode();
        assert_eq!(Hello::decode(&bytes), Ok(hello));
        hash.write(&bytes);
    }
    assert_eq!(format!("{:016x}", hash.finish()), FROZEN_HELLOS);
}

#[test]
fn the_offer_of_an_integrity_protected_stream_is_frozen() {
    let identity = NodeIdentity::new(ClusterId::new(1), NodeId::new(2), BootId::new(3));
    let plain = Hello::new(identity, NodeId::new(4), Class::Main, 1 << 20);
    let sealed = Hello { integrity: super::Integrity::Sealed, ..plain };
    let mut bytes = plain.encode();
    bytes[15] = 1;
    assert_eq!((sealed.encode(), Hello::decode(&bytes)), (bytes, Ok(sealed)));
    bytes[15] = 2;
    assert_eq!(Hello::decode(&bytes), Ok(plain));
}

#[test]
fn handshake_rejections_are_frozen() {
    let identity = NodeIdentity::new(ClusterId::new(1), NodeId::new(2), BootId::new(3));
    let mut hello = Hello::new(identity, NodeId::new(4), Class::Main, 1 << 20);
    let objections = [
        (Rejection::None, 0),
        (Rejection::Distrust, 1),
        (Rejection::OldBoot, 2),
        (Rejection::Full, 3),
        (Rejection::Unknown(4), 4),
    ];
    for (objection, number) in objections {
        hello.objection = objection;
        let bytes = hello.encode();
        assert_eq!(bytes[13], number, "{objection:?}");
        assert_eq!(Hello::decode(&bytes), Ok(hello));
    }
}

/// Each omits the first eight bytes, which are the same for all: the length 3 and the body's checksum.
const FROZEN_KINDS: [&str; 17] = [
    "01010180070000408877665544332211dc050000e6a373d3",
    "02010180070000408877665544332211dc05000021bbb78a",
    "03010180070000408877665544332211dc0500009c4cf4bd",
    "04010180070000408877665544332211dc050000af8a3f39",
    "05010180070000408877665544332211dc050000127d7c0e",
    "06010180070000408877665544332211dc050000d565b857",
    "07010180070000408877665544332211dc0500006892fb60",
    "08010180070000408877665544332211dc050000429fc35b",
    "09010180070000408877665544332211dc050000ff68806c",
    "0a010180070000408877665544332211dc05000038704435",
    "0b010180070000408877665544332211dc05000085870702",
    "0c010180070000408877665544332211dc050000b641cc86",
    "0d010180070000408877665544332211dc0500000bb68fb1",
    "0e010180070000408877665544332211dc050000ccae4be8",
    "0f010180070000408877665544332211dc050000715908df",
    "10010180070000408877665544332211dc05000098b43b9e",
    "11010180070000408877665544332211dc050000254378a9",
];
const FROZEN_HEADERS: &str = "00d2010fb75fb250";
const FROZEN_FRAMES: &str = "55e437ac5b8c3e3d";
const FROZEN_HELLOS: &str = "824c94d7fe3e3f8d";
