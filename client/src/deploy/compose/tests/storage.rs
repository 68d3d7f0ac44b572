//! Tests that services stay on their data from one apply to the next, and of backup settings.

use std::path::Path;

use berth_proto::volume::v1::Volume;

use super::*;
use crate::deploy::{host_name, storage};

/// Maps a project as the user whose home is `home` would, from a checkout in it. The image `db` declares volumes.
pub(super) fn apply_from(home: &str, yaml: &str, target: &Target) -> Manifest {
    try_from(home, yaml, target).unwrap()
}

fn try_from(home: &str, yaml: &str, target: &Target) -> Result<Manifest, Vec<String>> {
    let files = |_: &Path| Err(std::io::ErrorKind::NotFound.into());
    let dir = format!("{home}/shop");
    let environment = [("HOME".to_owned(), home.to_owned()), ("PWD".to_owned(), dir.clone())].into();
    let options =
        load::Options { files: vec!["-".into()], stdin: Some(yaml.to_owned()), ..Default::default() };
    let project =
        load::load_from(&options, &load::Host { current_dir: dir.into(), environment, read: &files })
            .unwrap();
    // The controllers return only the volumes that the client asks for.
    let (terms, target) = (Vec::from_iter(search_terms(&project, &target.storage)), &mut target.clone());
    target.storage.volumes.retain(|name, it| berth_proto::convention::is_related(name, &it.source, &terms));
    let mut manifest = read(&project, target)?;
    let declared = [("db".to_owned(), vec!["/data/".to_owned(), "/tmp".to_owned()])].into();
    image_volumes::add(&project, target, &declared, &mut manifest);
    Ok(manifest)
}

fn first(yaml: &str) -> Manifest {
    apply_from("/ann", yaml, &Target::new("shop"))
}

pub(super) fn mounted(manifest: &Manifest, index: usize) -> Vec<storage::Mounted<'_>> {
    let definition = &manifest.definitions[index];
    storage::mounts(&definition.container_definitions, &definition.volumes)
}

/// Returns the cluster in which a manifest runs.
pub(in crate::deploy) fn running(manifest: &Manifest) -> Target {
    let mut target = Target::new("shop");
    for (index, one) in manifest.definitions.iter().enumerate() {
        for (name, source) in mounted(manifest, index).iter().filter_map(|it| Some((it.name?, it.source))) {
            let volume = Volume { name: name.to_owned(), source: source.to_owned(), ..Default::default() };
            target.storage.volumes.insert(name.to_owned(), volume);
        }
        let (container_definitions, volumes) = (one.container_definitions.clone(), one.volumes.clone());
        let definition = ecs::TaskDefinition { container_definitions, volumes, ..Default::default() };
        target.storage.definitions.insert(one.family().to_owned(), definition);
        target.storage.running.insert(one.family().to_owned());
    }
    target
}

pub(super) fn with_volumes(volumes: &str) -> String {
    format!("services: {{db: {{image: a, volumes: [{volumes}]}}}}")
}

#[test]
fn another_checkout_gets_the_same_task_definition() {
    for source in ["./data", ".", "../data", "~/data", "${PWD}/data"] {
        let yaml = with_volumes(&format!("'{source}:/data'"));
        let before = first(&yaml);
        let mut target = running(&before);
        assert_eq!(apply_from("/ci/7", &yaml, &target).definitions, before.definitions, "{source}");
        target.storage.definitions.clear();
        assert_eq!(apply_from("/ci/7", &yaml, &target).definitions, before.definitions, "{source}");
    }
}

#[test]
fn a_volume_that_was_named_by_its_absolute_path_keeps_its_name() {
    let before = apply_from("/other", &with_volumes("'/ann/shop/data:/data'"), &Target::new("shop"));
    assert!(mounted(&before, 0)[0].name.unwrap().starts_with("bind-data-"));
    for home in ["/ann", "/bob"] {
        let after = apply_from(home, &with_volumes("'./data:/data'"), &running(&before));
        assert_eq!(after.definitions, before.definitions, "{home}");
    }
}

/// Returns the cluster in which `production` runs, as another project sees it.
fn beside(production: &Manifest, services: &[&str]) -> Target {
    let mut target = Target::new("preview");
    target.storage.volumes = running(production).storage.volumes;
    for volume in target.storage.volumes.values_mut() {
        volume.services = services.iter().map(ToString::to_string).collect();
    }
    target
}

#[test]
fn a_preview_from_the_same_path_gets_its_own_data_folder() {
    let production = first(&with_volumes("'./data:/data'"));
    for source in ["./data", "./data/db", ".", "${PWD}/data"] {
        let yaml = format!("name: preview\n{}", with_volumes(&format!("'{source}:/data'")));
        let mut target = beside(&production, &["shop-db"]);
        let preview = apply_from("/ann", &yaml, &target);
        let mount = mounted(&preview, 0)[0];
        assert!(mount.source.starts_with("/var/lib/berth-projects/preview/ann/shop"), "{mount:?}");
        assert!(mount.name.unwrap().starts_with("preview_bind-"), "{mount:?}");

        target.storage.volumes = running(&preview).storage.volumes;
        assert_eq!(apply_from("/ann", &yaml, &target).definitions, preview.definitions, "production is gone");
    }
    let reader = format!("name: preview\n{}", with_volumes("'./data:/data:ro'"));
    assert_eq!(
        mounted(&apply_from("/ann", &reader, &beside(&production, &["shop-db"])), 0)[0].source,
        "/ann/shop/data"
    );
}

#[test]
fn the_data_folder_of_a_project_that_is_down_is_neither_taken_nor_left_behind_unasked() {
    let yaml = format!("name: preview\n{}", with_volumes("'./data:/data'"));
    let mut target = beside(&first(&with_volumes("'./data:/data'")), &[]);
    assert!(try_from("/ann", &yaml, &target).unwrap_err()[0].contains("of another project"));
    target.storage.replaced = target.storage.volumes.keys().cloned().collect();
    assert!(mounted(&apply_from("/ann", &yaml, &target), 0)[0].source.contains("/preview/"));
}

#[test]
fn a_host_name_of_version_0_5_stays_in_the_task_definition() {
    let host_name = |settings: &str, target: &Target| {
        let mut manifest = apply_from("/ann", &format!("services: {{my_db: {{{settings}}}}}"), target);
        host_name::keep(&mut manifest, &target.storage);
        let options = manifest.definitions[0].container_definitions[0].docker_options.clone();
        options.and_then(|it| it.names?.hostname)
    };
    let named = running(&first("services: {my_db: {image: db, hostname: my-db-1}}"));
    for (settings, expected) in [
        ("image: db", Some("my-db-1")),
        ("image: db, hostname: own", Some("own")),
        ("image: a, volumes: ['./data:/data'], scale: 2", None),
        ("image: db, network_mode: host", None),
        ("image: db, uts: host", None),
    ] {
        assert_eq!(host_name(settings, &named).as_deref(), expected, "{settings}");
    }
    assert_eq!(host_name("image: db", &running(&first("services: {my_db: {image: db}}"))), None);
}

#[test]
fn new_storage_in_place_of_a_volume_is_refused_unless_asked_for() {
    for (before, after, is_refused) in [
        ("'./old/data:/data'", "'./data:/data'", true),
        ("'${HOME}/data:/data'", "'${HOME}/data:/data'", true),
        ("'rows:/data'", "'other:/data'", true),
        ("'rows:/data'", "'other:/moved'", true),
        ("'/data'", "'rows:/data'", true),
        ("'rows:/data'", "'rows:/moved', 'other:/more'", false),
        ("'rows:/data'", "", false),
    ] {
        let mut target = running(&first(&with_volumes(before)));
        let wanted = apply_from("/bob", &with_volumes(after), &target);
        assert_eq!(
            target.storage.check("shop-db", &mounted(&wanted, 0)).is_err(),
            is_refused,
            "{before} {after}"
        );
        target.storage.replaced = target.storage.volumes.keys().cloned().collect();
        assert!(target.storage.check("shop-db", &mounted(&wanted, 0)).is_ok());
    }
}

#[test]
fn services_with_nested_paths_share_a_volume() {
    for (outer, inner) in [("rw", "rw"), ("rw", "ro"), ("ro", "rw")] {
        let yaml = format!(
            "
services:
  a: {{image: a, volumes: ['./store:/s:{outer}']}}
  b: {{image: a, volumes: ['./store/uploads:/u:{inner}']}}"
        );
        let manifest = first(&yaml);
        let names = |index: usize| -> BTreeSet<&str> {
            let one = &manifest.definitions[index];
            one.volumes
                .iter()
                .filter_map(|it| storage::persistent_name(&one.container_definitions, it))
                .collect()
        };
        assert!(!names(0).is_disjoint(&names(1)), "{outer} {inner}");
        assert_eq!(apply_from("/bob", &yaml, &running(&manifest)).definitions, manifest.definitions);
    }
}

#[test]
fn the_volume_of_an_image_is_persistent_even_if_the_next_image_cannot_be_read() {
    let before = first("services: {db: {image: db}}");
    assert_eq!(mounts(&before, 0), mounts(&first(&with_volumes("/data")), 0));
    let target = running(&before);
    assert_eq!(mounts(&apply_from("/bob", "services: {db: {image: a}}", &target), 0), mounts(&before, 0));
    let scaled = apply_from("/bob", "services: {db: {image: db, scale: 2}}", &target);
    assert!(target.storage.check("shop-db", &mounted(&scaled, 0)).is_err());
    for setting in ["tmpfs: /data", "scale: 2", "x-berth: {image_volumes: false}"] {
        assert_eq!(mounts(&first(&format!("services: {{db: {{image: db, {setting}}}}}")), 0), []);
    }
}

#[test]
fn a_task_with_data_in_an_unmounted_image_volume_is_not_replaced_unless_asked_for() {
    let before = first("services: {db: {image: db, x-berth: {image_volumes: false}}}");
    let mut target = running(&before);
    let after = apply_from("/ann", "services: {db: {image: db}}", &target);
    assert_eq!(after.definitions, before.definitions);
    assert!(after.unkept[0].check(false).is_ok() && after.unkept[0].check(true).is_err());
    target.storage.replaced.insert(after.unkept[0].name.clone());
    let asked = apply_from("/ann", "services: {db: {image: db}}", &target);
    assert!(asked.unkept.is_empty() && mounts(&asked, 0).len() == 1);
}

#[test]
fn backup_settings_become_labels() {
    let manifest = first(
        "
services:
  a:
    image: a
    volumes: ['rows:/r', {type: volume, source: cache, target: /c, x-berth: {backup: false}}]
    x-berth: {backup: {every: 1h, command: [dump, -x, 'a b', -x], recover: true}}
  b: {image: a, volumes: ['cache:/c'], x-berth: {backup: false}}
volumes: {rows: {x-berth: {backup: {every: 15m}}}, cache: }",
    );
    let labels = |index: usize| -> Vec<String> {
        let all = manifest.definitions[index].container_definitions[0].docker_labels.iter();
        all.filter_map(|(key, value)| Some(format!("{}={value}", key.strip_prefix("berth.backup.")?)))
            .collect()
    };
    assert_eq!(
        labels(0),
        [
            "command=dump -x 'a b' -x",
            "every=1h",
            "every.shop_cache=off",
            "every.shop_rows=15m",
            "recover=true"
        ]
    );
    assert_eq!(labels(1), ["every=off", "every.shop_cache=off"]);
    assert!(manifest.services[0].request.deployment_configuration.as_ref().unwrap().at_most_one());
}

#[test]
fn invalid_backup_settings_are_errors() {
    let yaml = "
services:
  a: {image: a, volumes: ['rows:/r'], scale: 2, x-berth: {bakup: 1, backup: {every: 5, command: [], recover: true}}}
  b: {image: a, x-berth: {backup: daily}}
volumes: {rows: {x-berth: {backup: {recover: true}}}}";
    let errors = read_for(yaml, &Target::new("shop")).unwrap_err().join("\n");
    for part in [
        "bakup",
        "an interval",
        "a command line",
        "one replica",
        "false or a mapping",
        "volume rows: `x-berth.backup.recover`",
    ] {
        assert!(errors.contains(part), "{part}: {errors}");
    }
}
