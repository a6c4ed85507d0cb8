//! What the three replication styles share: storage format 2 and backup files.

use std::path::Path;

use quorate_storage::backup::BackupInfo;
use quorate_storage::{KeyspaceId, Redb, Storage, Tenant};

use crate::Result;

/// Replaces `NODE.redb` by a restore of `NODE.backup`.
pub(crate) fn restore(node: &Path) -> Result {
    let (backup, file) = (node.with_extension("backup"), node.with_extension("redb"));
    let format = if crate::is_from("82db914", node) { 1 } else { 2 };
    assert!(std::fs::read(&backup)?.starts_with(format!("quorate replication backup {format}\n").as_bytes()));
    std::fs::remove_file(&file)?;
    Ok(quorate_storage::backup::restore(backup, &mut Redb::open(file)?)?)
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

#[tokio::test]
async fn released_backups_describe_themselves() -> Result {
    crate::since("f24fc02", async |data| {
        for (file, node, style) in [
            ("stored-hints/quorum-2.backup", 2, Tenant::Quorums),
            ("single-leader-2.backup", 2, Tenant::SingleLeader),
            ("multi-leader-1.backup", 1, Tenant::MultiLeader),
        ] {
            let info = BackupInfo::read(data.join(file))?;
            assert_eq!((info.format, info.cluster), (2, Some(1.into())));
            assert_eq!((info.node, info.style), (Some(node.into()), Some(style)));
            // The site may not have learned its lag before the backup.
            assert!(info.time.is_some() && (info.is_complete() || style == Tenant::MultiLeader), "{info:?}");
        }
        Ok(())
    })
    .await
}
