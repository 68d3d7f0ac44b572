//! Tests the changes to a service's configuration that need no other operation.

use berth_proto::admin::v1::ConfigurationChanges;
use berth_proto::convention::Release;
use berth_proto::ecs::v1 as ecs;
use proptest::prelude::*;

use super::changes::Changes;
use super::volume;

fn empty() -> ecs::RegisterTaskDefinitionRequest {
    ecs::RegisterTaskDefinitionRequest {
        container_definitions: vec![Default::default()],
        ..Default::default()
    }
}

fn mount(name: &str, path: &str) -> ecs::MountPoint {
    ecs::MountPoint {
        source_volume: Some(name.to_owned()),
        container_path: Some(path.to_owned()),
        read_only: None,
    }
}

#[test]
fn a_release_command_leaves_other_hooks_and_its_time_limit_alone() {
    let (other, container) = (ecs::DeploymentLifecycleHook::default(), ecs::ContainerDefinition::default());
    let set = |word: Option<&str>, release_timeout_minutes, hooks: &[ecs::DeploymentLifecycleHook]| {
        let changes = ConfigurationChanges {
            release_command: Vec::from_iter(word.map(str::to_owned)),
            remove_release_command: word.is_none(),
            release_timeout_minutes,
            ..Default::default()
        };
        Changes::read(changes).unwrap().hooks(hooks, &container).unwrap()
    };
    let hooks = set(Some("a"), Some(120), std::slice::from_ref(&other)).unwrap();
    assert_eq!(set(Some("a"), Some(120), &hooks), None);
    let hooks = set(Some("b"), None, &hooks).unwrap();
    let release = Release::of(&hooks[1]).unwrap();
    assert_eq!((release.command, release.timeout_minutes), (vec!["b".to_owned()], 120));
    assert_eq!(set(None, None, &hooks), Some(vec![other]));
}

#[test]
fn a_volume_never_hides_another() {
    let mut definition = empty();
    let mut attach = |name, path| volume::attach(&mount(name, path), &mut definition, 0, "web").ok();
    assert_eq!(attach("data", "/data"), Some(Some("web_data".to_owned())));
    assert_eq!(attach("web_data", "/data/"), Some(None));
    assert_eq!(attach("other", "//data"), None);
}

proptest! {
    #[test]
    fn detaching_undoes_attaching(name in "[a_é]{1,3}", path in "/[a/.é]{0,5}") {
        let mut definition = empty();
        volume::attach(&mount(&name, &path), &mut definition, 0, "a").unwrap();
        volume::detach(&mut definition, 0, "a", &name);
        prop_assert_eq!(definition, empty());
    }
}
