//! The key-value store at application version 2: a file in the middle of its conversion to version 3, and a
//! log with the commands of that application version.

use quorate_kv::{Handle, Keys, Member, Store};

use crate::Result;
use crate::kv::start;

/// Keys whose values move to the value log. They are enough for eight steps of the conversion.
fn large_pairs() -> impl Iterator<Item = (String, Vec<u8>)> {
    (0..512_u16).map(|n| (format!("large-{n:03}"), n.to_le_bytes().repeat(1950)))
}

/// The store had revision 27 before it got the large values. The writer has replaced the first of them and
/// deleted the last, after the conversion began.
async fn check_keys(kv: &Member) -> Result {
    for (key, value) in crate::pairs() {
        assert_eq!(kv.get(key).await?.map(|entry| entry.value), Some(value));
    }
    let mut expected = Vec::from_iter(large_pairs().zip(28..));
    expected.pop();
    expected[0] = (("large-000".to_owned(), vec![1; 200]), 540);
    let entries = kv.scan(Keys::prefix("large-")).all().await?;
    assert_eq!(entries.len(), expected.len());
    for (entry, ((key, value), revision)) in entries.iter().zip(expected) {
        assert!(entry.key == key && entry.value == value && entry.mod_revision == revision, "{key}");
    }
    Ok(())
}

#[tokio::test]
async fn a_released_file_keeps_each_value_and_finishes_its_conversion() -> Result {
    crate::since("f2b00856", async |data| {
        let file = data.join("kv-converting.redb");
        for _ in 0..3 {
            assert_eq!(quorate_kv::offline::examine(&file, true, &mut drop)?.format, 3);
            let kv = start(&data.join("kv-converting"), Store::open(&file, 1 << 20)?).await?;
            check_keys(&kv).await?;
            // A write converts twice its own size, so two of these convert the rest of the file.
            kv.put("padding", vec![0; 500_000]).await?;
            kv.node().snapshot().await?;
            kv.shutdown().await;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_log_compacts_by_its_samples_and_admits_a_job_to_a_full_store() -> Result {
    crate::since("f2b00856", async |data| {
        let kv = start(&data.join("kv-version-2"), Store::in_memory()).await?;
        let usage = kv.usage().await?;
        assert_eq!((usage.revision, usage.oldest_revision, usage.keys, usage.leases), (4, 3, 2, 1));
        assert_eq!(kv.node().status().application_version, 2);
        assert_eq!(kv.get("sampled").await?.ok_or("a key is missing")?.value, "new");
        let exempt = kv.get("quorate/jobs/exempt").await?.ok_or("the job's key is missing")?;
        assert!(exempt.value == "value" && exempt.lease.is_some(), "{exempt:?}");
        assert!(kv.put("refused", "value").await.is_err(), "the store is full");
        kv.shutdown().await;
        Ok(())
    })
    .await
}
