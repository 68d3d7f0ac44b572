//! Fuzzes CloudFormation templates: any text is either rejected or evaluated within the limits, without a panic.
#![no_main]

use std::sync::Arc;

use berth_stack::blueprint::{Blueprint, Inputs, Scope};
use berth_stack::template::{Argument, Template};
use libfuzzer_sys::fuzz_target;

// Remove libFuzzer's panic hook, which would abort on a YAML library panic that the template reader catches.
fuzz_target!(init: drop(std::panic::take_hook()), |text: &str| {
    let Ok(template) = Template::parse(text) else { return };
    let arguments = template.parameters.iter().map(|(name, parameter)| {
        let value = parameter.default.clone().unwrap_or_default();
        let _ = parameter.check(&value, &mut Default::default());
        (name.clone(), Argument { value, ..Argument::default() })
    });
    let inputs = Inputs { arguments: arguments.collect(), ..Inputs::default() };
    let blueprint = Blueprint::new(Arc::new(template), inputs, Scope::default());
    let resolve = |id: &str, _: Option<&str>| Ok(Some(id.into()));
    for (index, node) in blueprint.resources().iter().enumerate() {
        let _ = blueprint.properties(node, &resolve);
        let earlier = &blueprint.resources()[..index];
        let is_earlier = |id: &String| earlier.iter().any(|it| it.declared.logical_id == *id);
        assert!(!blueprint.problems().is_empty() || node.depends_on.iter().all(is_earlier));
    }
    let _ = blueprint.outputs(&resolve);
});
