//! `berth task-definition register`: registers a revision from a file in the format that AWS's tools write.

use berth_proto::ecs::v1::{RegisterTaskDefinitionRequest, Tag};
use clap::Args;

use crate::context::Context;
use crate::failure::Failure;
use crate::input;
use crate::json::registrable;
use crate::syntax;

/// Register a revision from a file
#[derive(Debug, Args)]
#[command(after_help = "\
Accepts ECS's JSON format, the same in YAML, or the output of `describe -o json`. Unknown fields are
rejected.

Examples:
  berth task-definition register -f web.json
  berth td register -f web.yaml --image app=registry.example/web:v42 -o name
  berth td describe web -o json | jq '.taskDefinition.cpu = \"512\"' | berth td register -f -")]
pub(crate) struct Register {
    /// The file; - is standard input
    #[arg(short, long, value_name = "FILE")]
    file: String,
    /// Register it under this family instead
    #[arg(long, value_name = "NAME")]
    family: Option<String>,
    /// Override a container's image
    #[arg(long = "image", value_parser = syntax::key_value, value_name = "CONTAINER=IMAGE")]
    images: Vec<(String, String)>,
    /// A tag, added to the file's
    #[arg(long = "tag", value_parser = syntax::tag, value_name = "KEY=VALUE")]
    tags: Vec<Tag>,
}

// === impl Register ===

impl Register {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (document, dropped) = registrable(input::read_document(&self.file)?);
        if !dropped.is_empty() {
            context.output.note(&format!("Ignored read-only fields: {}.", dropped.join(", ")));
        }
        let mut request: RegisterTaskDefinitionRequest = input::message_of(&document, &self.file)?;
        self.change(&mut request)?;
        let response = context.connect()?.client.call(request).await?;
        super::show(context, &response, response.task_definition.as_slice())
    }

    /// Applies the flags to the request that was read from the file.
    fn change(self, request: &mut RegisterTaskDefinitionRequest) -> Result<(), Failure> {
        for (name, image) in self.images {
            let container =
                request.container_definitions.iter_mut().find(|container| container.name() == name);
            match container {
                Some(container) => container.image = Some(image),
                None => {
                    let known: Vec<&str> =
                        request.container_definitions.iter().map(|one| one.name()).collect();
                    return Err(Failure::usage(format!("the file has no container `{name}`"))
                        .hint(format!("it has {}", known.join(", "))));
                }
            }
        }
        request.family = self.family.or_else(|| request.family.take());
        request.tags.extend(self.tags);
        if request.family().is_empty() {
            return Err(Failure::usage(format!("{} has no family", self.file))
                .hint("add the field `family`, or `--family NAME`"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_output_of_describe_can_be_registered() {
        let described = json!({
            "taskDefinition": {
                "taskDefinitionArn": "arn:aws:ecs:r:0:task-definition/web:3",
                "family": "web",
                "revision": 3,
                "status": "ACTIVE",
                "containerDefinitions": [{"name": "app", "image": "nginx"}],
            },
            "tags": [{"key": "team", "value": "x"}],
        });
        let (document, dropped) = registrable(described);
        assert_eq!(dropped, ["taskDefinitionArn", "revision", "status"]);
        assert_eq!(
            document,
            json!({
                "family": "web",
                "containerDefinitions": [{"name": "app", "image": "nginx"}],
                "tags": [{"key": "team", "value": "x"}],
            })
        );
    }

    #[test]
    fn flags_override_the_file() {
        let document = json!({"family": "web", "containerDefinitions": [{"name": "app", "image": "nginx"}]});
        let mut request: RegisterTaskDefinitionRequest =
            input::message_of(&document, "web.json").expect("the document is a valid task definition");
        let register = |images: Vec<(String, String)>| Register {
            file: "web.json".to_owned(),
            family: Some("api".to_owned()),
            images,
            tags: Vec::new(),
        };
        register(vec![("app".to_owned(), "web:2".to_owned())])
            .change(&mut request)
            .expect("the file has a container named app");
        assert_eq!((request.family(), request.container_definitions[0].image()), ("api", "web:2"));
        let failure = register(vec![("sidecar".to_owned(), "x".to_owned())])
            .change(&mut request)
            .expect_err("the file has no container named sidecar");
        assert_eq!(failure.hint.as_deref(), Some("it has app"));
    }
}
