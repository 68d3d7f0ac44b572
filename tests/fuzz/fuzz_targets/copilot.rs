//! Fuzzes the Copilot converter: any manifest produces either a template or an error message. A NUL byte in the input
//! separates the environment's manifest from the workload's. Further ones precede the patches and each addon.
#![no_main]

use libfuzzer_sys::fuzz_target;

// Include the source by path, because the CLI has no library target.
#[path = "../../../ctl/src/cmd"]
#[allow(dead_code, unused_imports, reason = "the rest is used by the CLI")]
mod cmd {
    pub(crate) mod deployment {
        pub(crate) mod apply {
            #[path = "../../../../../client/src/deploy/compose"]
            pub(crate) mod compose {
                pub(crate) mod load;
            }
            pub(crate) mod copilot {
                pub(crate) mod template;
            }
        }
    }
}

#[path = "../../../client/src/json"]
mod json {
    pub(crate) mod nearest;
}

use cmd::deployment::apply::copilot::template::{Extensions, Scheme, Target, environment, patches, workload};

// Remove libFuzzer's panic hook, which would abort on the YAML parser panic that the loader catches. An uncaught panic
// still aborts.
fuzz_target!(init: drop(std::panic::take_hook()), |input: &str| {
    let (shared, own) = input.split_once('\0').map_or((None, input), |(shared, own)| (Some(shared), own));
    let mut files = own.split('\0');
    let own = files.next().unwrap_or_default();
    let patches = patches(files.next().unwrap_or_default()).unwrap_or_default();
    let mut extensions = Extensions { patches, ..Extensions::default() };
    for (name, text) in ["a.yml", "addons.parameters.yml", "b.yml"].into_iter().zip(files) {
        let _ = extensions.addons.add(name, text);
    }
    let variables = [("A".to_owned(), "[\"a\"]".to_owned())].into();
    let read = |_: &str| Ok(own.to_owned());
    let target = Target { application: "shop", environment: "test", variables: &variables, read: &read };
    let Ok(environment) = environment(shared, target) else { return };
    assert!(environment.template(target, &Scheme::ALL.into())["Resources"].is_object());
    match workload(own, target, &environment) {
        Ok(mut workload) => {
            let _ = extensions.extend_workload(&mut workload, target, &environment);
            workload.set_image("web", "image", Some("ARM64"));
        }
        Err(errors) => assert!(!errors.is_empty()),
    }
});
