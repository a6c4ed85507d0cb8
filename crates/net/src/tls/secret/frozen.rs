//! The ALPN entries of a node with a secret.

use std::sync::Arc;

use super::Secret;

#[test]
fn the_protocol_and_the_hash_of_a_key_are_frozen() {
    let secret = Secret::new("0".repeat(32)).unwrap();
    let current = secret.build(Arc::new(rustls::crypto::ring::default_provider())).unwrap();
    let protocol: &[u8] = b"quorate/1";
    // The first 8 bytes of the SHA-256 hash of the key's `SubjectPublicKeyInfo`.
    let key: &[u8] = b"quorate-key/\xc4\x69\x46\xd8\x5a\xd2\x5f\xb5";
    assert_eq!(current.client.alpn_protocols, [protocol, key]);
    assert_eq!(current.server.alpn_protocols, [protocol]);
}
