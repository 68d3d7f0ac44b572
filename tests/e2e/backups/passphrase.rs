//! Replaces the passphrase, and opens the repositories with restic.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_passphrase_opens_every_repository_and_the_old_one_none() {
    if !require_hosts() || !require_shell_image() || !require_restic() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    register(&fleet, volumes(&["rows", "log"]), json!({})).await;
    berth(&fleet, &["service", "create", "db", "-t", "db"]).await;
    shell(&fleet, "echo 1 >/rows/a").await;
    let store = enable(&fleet).await;
    berth(&fleet, &["backup", "run"]).await;
    berth(&fleet, &["service", "delete", "db", "--force"]).await;
    until("the volume is deleted", LATER, async || fleet.berth(&["volume", "delete", "rows"]).await).await;

    let (old, new, log) =
        (fleet.scratch("passphrase"), fleet.scratch("new"), "volumes/us-east-1/default/log");
    let opens = |file: &Path| {
        ["installation", log, REPOSITORY].map(|path| {
            run(&format!(
                "restic --no-cache --no-lock -r {}/{path} -p {} ls latest",
                store.display(),
                file.display()
            ))
            .is_ok()
        })
    };
    let set = ["backup", "set-passphrase", "--passphrase-file", new.to_str().unwrap()];
    fs::write(&new, "short").unwrap();
    assert_fails(&fleet, &set, "12 to 1,024").await;
    fs::write(&new, "a new passphrase\n").unwrap();
    for (file, error, opened) in [
        ("owner".to_owned(), "another installation", [false; 3]),
        (format!("{log}/config"), log, [true, false, true]),
    ] {
        let content = fs::read(store.join(&file)).unwrap();
        fs::write(store.join(&file), "x".repeat(100)).unwrap();
        assert_fails(&fleet, &set, error).await;
        fs::write(store.join(&file), content).unwrap();
        assert_eq!((opens(&new), opens(&old)), (opened, opened.map(|it| !it)), "with a wrong {file}");
    }
    berth(&fleet, &set).await;
    assert_eq!((opens(&new), opens(&old)), ([true; 3], [false; 3]));
    // This unlocks the store with the passphrase that the controllers have.
    berth(&fleet, &["backup", "enable", "--every", "2h"]).await;
    berth(&fleet, &["backup", "verify"]).await;
    fleet.finish().await;
}
