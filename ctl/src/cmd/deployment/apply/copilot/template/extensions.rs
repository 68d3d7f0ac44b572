//! Extends the template of a workload or an environment with its addons, and then its patches.

use serde_json::Value;

use super::addons::{ADDONS_STACK, Addons};
use super::names::Names;
use super::patches::{Patch, order_lists};
use super::{Environment, Target, Workload};

/// The content of the folders `addons` and `overrides`.
#[derive(Debug, Default)]
pub(crate) struct Extensions {
    pub(crate) addons: Addons,
    pub(crate) patches: Vec<Patch>,
}

// === impl Extensions ===

impl Extensions {
    pub(crate) fn extend_workload(
        &self,
        workload: &mut Workload,
        target: Target<'_>,
        environment: &Environment,
    ) -> Result<(), String> {
        let (template, name) = (&mut workload.template, Some(workload.name.as_str()));
        self.addons.attach(template, target, name)?;
        if !self.patches.is_empty() {
            order_lists(template, &workload.file_variables);
        }
        let names = Names::new(template, target, environment, name);
        workload.notes.extend(self.patch(template, &names)?);
        workload.addons.clone_from(&self.addons.template);
        Ok(())
    }

    /// Returns notes for the user.
    pub(crate) fn extend_environment(
        &self,
        template: &mut Value,
        target: Target<'_>,
        environment: &Environment,
    ) -> Result<Vec<String>, String> {
        self.addons.attach(template, target, None)?;
        let names = Names::new(template, target, environment, None);
        self.patch(template, &names)
    }

    fn patch(&self, template: &mut Value, names: &Names) -> Result<Vec<String>, String> {
        // The user writes parts of these, in addons.parameters.yml and `taskdef_overrides`.
        for id in [ADDONS_STACK, "TaskDefinition"] {
            if let Some(properties) = template.pointer_mut(&format!("/Resources/{id}/Properties")) {
                names.translate(properties);
            }
        }
        self.patches.iter().filter_map(|patch| patch.apply(template, names).transpose()).collect()
    }
}
