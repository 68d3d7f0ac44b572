//! Applies the commands of CodeDeploy.

use std::sync::Arc;

use berth_types::codedeploy::Command;
use berth_types::codedeploy::limits::CODE_DEPLOYMENTS;
use berth_types::core::wire::Wire;

use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let tables = &mut context.state.codedeploy;
    match command {
        Command::PutApplication(application) => {
            let current = tables.applications.get(&application.name).map_or(0, |known| known.generation);
            if application.generation != current + 1 {
                return Err(Rejection::Stale { seen: application.generation.saturating_sub(1), current });
            }
            tables.applications.insert(application.name.clone(), Arc::new((**application).clone()));
        }
        Command::DeleteApplication(name) => {
            tables.applications.remove(name).ok_or_else(|| gone("application", name))?;
        }
        Command::CreateConfig(config) => {
            if tables.configs.contains_key(config.deployment_config_name()) {
                return Err(Rejection::Stale { seen: 0, current: 1 });
            }
            tables.configs.insert(config.deployment_config_name().to_owned(), config.clone());
        }
        Command::DeleteConfig(name) => {
            if tables.group_using_config(name).is_some() {
                return Err(Rejection::Stale { seen: 0, current: 1 });
            }
            tables.configs.remove(name).ok_or_else(|| gone("deployment configuration", name))?;
        }
        Command::RenameDeployments { from, to } => {
            for deployment in tables.deployments.iter_mut().filter(|one| one.spec.application_name() == from)
            {
                let mut spec = deployment.spec.to_owned_message();
                spec.application_name = Some(to.clone());
                Arc::make_mut(deployment).spec = Wire::new(spec);
            }
        }
        Command::Deploy(deployment) => {
            tables.deployments.push_back(Arc::new((**deployment).clone()));
            while tables.deployments.len() > CODE_DEPLOYMENTS {
                tables.deployments.pop_front();
            }
        }
    }
    APPLIED
}
