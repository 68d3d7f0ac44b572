//! Tests of the audit trail's archive running alongside the container log archive.

use super::*;
use crate::store::logs::Kind;

#[tokio::test]
async fn a_full_audit_trail_evicts_its_oldest_records_and_no_container_logs() {
    let dir = tempfile::tempdir().unwrap();
    let logs = RunningDisk::open(dir.path(), 4 * MIB);
    logs.put("a", &[(0, "a container's line")]).await;
    let (disk, writer) = Disk::open_as(Kind::Audit, dir.path(), 4 * MIB).unwrap();
    let (shutdown, entropy) = (Shutdown::new(), Entropy::seeded(2));
    shutdown.spawn("writer", OnError::Log, writer.run(shutdown.token().clone(), entropy.clone()));
    let audit = RunningDisk { disk, shutdown };
    // The records are random, so that they are not compressed: 256 KiB each, and 16 MiB in all.
    for at in 0..64 {
        let record: String = (0..8_192).map(|_| format!("{:032x}", entropy.u128())).collect();
        audit.put("a", &[(at, &record)]).await;
    }
    let first_time = async |descending| {
        let read = audit.disk.read(pb::ReadLogEventsRequest { descending, limit: 1, ..all() }).await.unwrap();
        read.events[0].event.as_ref().and_then(|event| event.key).unwrap().timestamp_ms
    };
    assert!(first_time(false).await > 0, "nothing was evicted");
    assert_eq!(first_time(true).await, 63);
    assert_eq!(logs.messages(all()).await, ["a container's line"]);
}
