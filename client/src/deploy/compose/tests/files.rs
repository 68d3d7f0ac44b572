//! Tests of the three kinds of bind mount.

use tempfile::TempDir;

use super::storage::{apply_from, mounted, running, with_volumes};
use super::{Manifest, Target, read_for};

fn checkout() -> TempDir {
    let home = tempfile::tempdir().unwrap();
    for name in ["app.conf", "app.db", "init/1.sql", "store/pages/a", "empty/.gitkeep", "../above/a"] {
        let path = home.path().join("shop").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "text").unwrap();
    }
    home
}

fn apply(volumes: &str, target: &Target) -> Manifest {
    apply_from(checkout().path().to_str().unwrap(), &with_volumes(volumes), target)
}

/// Describes the mount whose target sorts first.
fn kind(manifest: &Manifest) -> &'static str {
    let (mount, point) =
        (mounted(manifest, 0)[0], &manifest.definitions[0].container_definitions[0].mount_points[0]);
    match (mount.outlives_task, mount.name.is_some(), manifest.trees.contains_key(point.source_volume())) {
        (false, false, true) if point.read_only() => "files",
        (false, false, true) => "writable files",
        (true, true, true) => "seeded volume",
        (true, true, false) => "volume",
        (true, false, false) => "host",
        other => panic!("{other:?}"),
    }
}

fn long(source: &str, kind: &str) -> String {
    format!("{{type: bind, source: {source}, target: /a.conf, x-berth: {{kind: {kind}}}}}")
}

#[test]
fn what_may_be_written_is_data_and_another_checkout_changes_nothing() {
    for (volumes, expected) in [
        ("'./store:/a:ro'", "files"),
        ("'../above:/a:ro'", "files"),
        ("'./app.conf:/etc/app.conf'", "files"),
        ("'./init:/docker-entrypoint-initdb.d'", "files"),
        ("'./app.conf:/a.conf:ro', '.:/b'", "files"),
        ("'./store:/a:ro', './store/pages:/b'", "files"),
        ("'./app.db:/app.db'", "seeded volume"),
        ("'./store:/a'", "seeded volume"),
        ("'./store:/a:ro', './store:/b'", "seeded volume"),
        ("'./empty:/etc/nginx/conf.d'", "seeded volume"),
        ("'./missing:/a'", "volume"),
        ("'~/above:/a'", "volume"),
        ("'./store/pages:/a:ro', './store:/b'", "host"),
        ("'./missing:/a:ro'", "host"),
        ("'/etc:/a:ro'", "host"),
        (long("./store", "files").as_str(), "writable files"),
        (long("./app.conf", "data").as_str(), "seeded volume"),
        (long("./app.conf", "host").as_str(), "volume"),
    ] {
        let first = apply(volumes, &Target::new("shop"));
        assert_eq!(kind(&first), expected, "{volumes}");
        let second = apply(volumes, &running(&first));
        assert_eq!(second.definitions, first.definitions, "{volumes}");
        assert!(second.trees.values().all(|tree| !tree.is_data), "{volumes}");
    }
}

#[test]
fn a_deployed_volume_becomes_files_only_if_asked_for() {
    let before = apply(&long("./app.conf", "host"), &Target::new("shop"));
    let mut target = running(&before);
    assert_eq!(apply("'./app.conf:/a.conf'", &target).definitions, before.definitions);
    assert_eq!(kind(&apply("'./app.conf:/a.conf:ro'", &target)), "volume");
    let chosen = apply(&long("./app.conf", "files"), &target);
    assert!(target.storage.check("shop-db", &mounted(&chosen, 0)).is_err());

    target.storage.replaced = target.storage.volumes.keys().cloned().collect();
    let mut later = running(&apply("'./app.conf:/a.conf'", &target));
    later.storage.volumes = target.storage.volumes;
    assert_eq!(kind(&apply("'./app.conf:/a.conf'", &later)), "files");
}

#[test]
fn a_checkout_that_lacks_deployed_files_cannot_be_packed() {
    for volumes in ["'./store:/a:ro'", "'./app.conf:/a.conf'"] {
        let target = running(&apply(volumes, &Target::new("shop")));
        let manifest = apply_from("/nobody", &with_volumes(volumes), &target);
        assert!(manifest.trees.values().next().unwrap().pack().is_err());
    }
}

#[test]
fn unknown_and_conflicting_kinds_are_errors() {
    let volumes = [
        long("./a", "files"),
        long("./a", "data").replace("a.conf", "b"),
        long("./c", "copy").replace("a.conf", "c"),
    ];
    let errors = read_for(&with_volumes(&volumes.join(", ")), &Target::new("shop")).unwrap_err().join("\n");
    assert!(errors.contains("./a differ") && errors.contains("./c must be files"), "{errors}");
}
