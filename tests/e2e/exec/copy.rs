//! Tests of `berth cp`.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::require_docker;

use super::{install_shell, with_task};

#[tokio::test(flavor = "multi_thread")]
async fn files_are_copied_in_and_out_unchanged() {
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    if !require_docker() {
        return;
    }
    let (fleet, id) = with_task(Fleet::builder().controllers(3).agents(1)).await;
    if !install_shell(&fleet, &id).await {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let tree = dir.path().join("tree");
    std::fs::create_dir_all(tree.join("deep/er")).unwrap();
    // The file is larger than any buffer that it passes through during the copy.
    let large: Vec<u8> = (0..8 << 20).map(|at: u32| (at / 7).to_le_bytes()[0]).collect();
    std::fs::write(tree.join("deep/er/large"), &large).unwrap();
    std::fs::write(tree.join("run"), "#!/bin/sh\n").unwrap();
    std::fs::set_permissions(tree.join("run"), std::fs::Permissions::from_mode(0o751)).unwrap();
    symlink("run", tree.join("link")).unwrap();
    let copy = async |from: &str, to: &str| fleet.berth_output(&["cp", "--force", from, to]).await.unwrap();

    let there = copy(tree.to_str().unwrap(), &format!("{id}:/srv")).await;
    assert!(there.status.success(), "{there:?}");
    // A file that is copied into an existing directory keeps its name.
    let inside = copy(tree.join("run").to_str().unwrap(), &format!("{id}:/srv/deep")).await;
    assert!(inside.status.success(), "{inside:?}");
    let back = dir.path().join("back");
    let fetched = copy(&format!("{id}:/srv"), back.to_str().unwrap()).await;
    assert!(fetched.status.success(), "{fetched:?}");
    assert!(std::fs::read(back.join("deep/er/large")).unwrap() == large);
    assert_eq!(back.join("run").metadata().unwrap().permissions().mode() & 0o777, 0o751);
    assert_eq!(std::fs::read_link(back.join("link")).unwrap().to_str(), Some("run"));
    assert!(back.join("deep/run").is_file());

    let script = "ln -s /etc/shadow /srv/out; ln -s ../../escape /srv/up";
    fleet.berth(&["exec", "--force", &id, "--", "/bin/sh", "-c", script]).await.unwrap();
    let again = dir.path().join("again");
    let fetched = copy(&format!("{id}:/srv"), again.to_str().unwrap()).await;
    assert!(fetched.status.success(), "{fetched:?}");
    assert!(!again.join("out").is_symlink() && !again.join("up").is_symlink());
    assert!(String::from_utf8_lossy(&fetched.stderr).contains("skipped srv/out"), "{fetched:?}");
    let missing = copy(&format!("{id}:/nobody"), back.to_str().unwrap()).await;
    assert_eq!(missing.status.code(), Some(1), "{missing:?}");
    let nowhere = copy(tree.join("run").to_str().unwrap(), &format!("{id}:/no/such/place")).await;
    assert_eq!(nowhere.status.code(), Some(1), "{nowhere:?}");
    fleet.finish().await;
}
