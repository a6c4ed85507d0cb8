//! What the three replication styles share: storage format 2 and backup files.

use std::path::Path;

use quorate_replication::{KeyspaceId, Redb, Storage};

use crate::Result;

/// Replaces `NODE.redb` by a restore of `NODE.backup`.
pub(crate) fn restore(node: &Path) -> Result {
    let (backup, file) = (node.with_extension("backup"), node.with_extension("redb"));
    assert!(std::fs::read(&backup)?.starts_with(b"quorate replication backup 1\n"));
    std::fs::remove_file(&file)?;
    Ok(quorate_replication::restore(backup, &mut Redb::open(file)?)?)
}

#[tokio::test]
async fn released_storage_is_in_format_2() -> Result {
    crate::since("82db914", async |data| {
        for (what, file, keyspace) in [
            ("records", "quorum-1.redb", 2),
            ("hints", "stored-hints/quorum-1.redb", 0xffff_ff48),
            ("checksums", "single-leader-1.redb", 2),
            ("records", "multi-leader-1.redb", 0),
        ] {
            let values = Redb::open(data.join(file))?.scan(KeyspaceId::new(keyspace), b"", 1 << 20)?.records;
            assert!(values.len() >= crate::pairs().count(), "{what} of {file}");
            // The trailer is the version and a 32-bit checksum.
            assert!(
                values.iter().all(|(_, value)| matches!(value[..], [.., 2, _, _, _, _])),
                "{what} of {file}"
            );
        }
        Ok(())
    })
    .await
}
