//! Fuzzes the Copilot converter: any manifest produces either a template or an error message. A NUL byte in the input
//! separates the environment's manifest from the workload's.
#![no_main]

use libfuzzer_sys::fuzz_target;

// Include the source by path, because the CLI has no library target.
#[path = "../../ctl/src/cmd"]
#[allow(dead_code, unused_imports, reason = "the rest is used by the CLI")]
mod cmd {
    pub(crate) mod apply {
        pub(crate) mod compose {
            pub(crate) mod load;
        }
        pub(crate) mod copilot {
            pub(crate) mod template;
        }
    }
}

use cmd::apply::copilot::template::{Scheme, Target, environment, workload};

// Remove libFuzzer's panic hook, which would abort on the YAML parser panic that the loader catches. An uncaught panic
// still aborts.
fuzz_target!(init: drop(std::panic::take_hook()), |input: &str| {
    let (shared, own) = input.split_once('\0').map_or((None, input), |(shared, own)| (Some(shared), own));
    let variables = [("A".to_owned(), "[\"a\"]".to_owned())].into();
    let read = |_: &str| Ok(own.to_owned());
    let target = Target { application: "shop", environment: "test", variables: &variables, read: &read };
    let Ok(environment) = environment(shared, target) else { return };
    assert!(environment.template(target, &Scheme::ALL.into())["Resources"].is_object());
    match workload(own, target, &environment) {
        Ok(mut workload) => workload.set_image("web", "image", Some("ARM64")),
        Err(errors) => assert!(!errors.is_empty()),
    }
});
