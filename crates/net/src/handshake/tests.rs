use super::*;

/// Each end's negotiated integrity mode and frame reader, after a handshake over these streams.
async fn negotiated(
    dialler: fn(Stream) -> Stream,
    acceptor: fn(Stream) -> Stream,
) -> [(Integrity, FrameReader); 2] {
    let hello = |from, to| {
        let identity = NodeIdentity::new(ClusterId::new(1), NodeId::new(from), BootId::new(from));
        Hello::new(identity, NodeId::new(to), Class::Main, 1 << 20)
    };
    let (near, far) = tokio::io::duplex(1024);
    let mut near = dialler(Stream::new(near));
    let mut far = acceptor(Stream::new(far));
    let mut near_reader = FrameReader::new(0);
    let mut far_reader = FrameReader::new(0);
    let ours = hello(1, 2);
    tokio::try_join!(
        dial(&mut near, &mut near_reader, &ours, |_| Ok(())),
        accept(&mut far, &mut far_reader, |_| hello(2, 1), |_, _| Rejection::None),
    )
    .expect("the two fit");
    [(near.integrity, near_reader), (far.integrity, far_reader)]
}

fn read_without_checksum(mut reader: FrameReader) -> Result<bool, Violation> {
    reader.room().extend_from_slice(&Header { len: 4, ..Header::new(Kind::OneWay) }.encode());
    reader.room().extend_from_slice(b"body");
    reader.next().map(|frame| frame.is_some())
}

#[tokio::test]
async fn bodies_have_no_checksum_if_both_ends_protect_integrity() {
    for (integrity, reader) in negotiated(Stream::sealed, Stream::sealed).await {
        assert_eq!((integrity, read_without_checksum(reader)), (Integrity::Sealed, Ok(true)));
    }
}

/// This happens behind a proxy that terminates TLS.
#[tokio::test]
async fn bodies_keep_their_checksum_if_one_end_does_not_protect_integrity() {
    let plain = std::convert::identity;
    let ends = [negotiated(plain, Stream::sealed).await, negotiated(Stream::sealed, plain).await];
    for (integrity, reader) in ends.into_iter().flatten() {
        assert_eq!(integrity, Integrity::Checksum);
        assert_eq!(read_without_checksum(reader), Err(Violation::BodyChecksum));
    }
}

#[tokio::test]
async fn a_wrapper_does_not_inherit_integrity_protection() {
    let sealed = Stream::new(tokio::io::duplex(1).0).sealed();
    let wrapped = sealed.wrapped(|inner| async { Ok(inner) }).await.expect("the layer does nothing");
    assert_eq!(wrapped.integrity, Integrity::Checksum);
}

proptest::proptest! {
    #[test]
    fn an_adopted_name_follows_the_fixed_fields(name in "[a-z]{1,9}", cut in 0..8usize) {
        let identity = NodeIdentity::new(ClusterId::new(1), NodeId::new(2), BootId::new(3));
        let plain = Hello::new(identity, NodeId::new(4), Class::Main, 1 << 20);
        let id = ClusterId::from_name(name).unwrap();
        let adopting = Hello { adopted: Some(id), ..plain };
        let bytes = adopting.encode_with_extensions();
        assert_eq!(bytes, [&plain.encode()[..], &id.get().to_le_bytes()].concat());
        assert_eq!((Hello::decode(&bytes), Hello::decode(&bytes[..Hello::LEN + cut])), (Ok(adopting), Ok(plain)));
    }
}
