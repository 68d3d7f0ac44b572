//! `berth instance attribute`: manages the container instance attributes that placement constraints and strategies use.

use berth_proto::ecs::v1::{
    Attribute as Message, DeleteAttributesRequest, ListAttributesRequest, ListAttributesResponse,
    PutAttributesRequest, TargetType,
};
use clap::{Args, Subcommand};

use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::host_names::HostNames;
use crate::json::HasDescriptor;
use crate::view;

/// Manage the instance attributes that task placement uses
#[derive(Debug, Subcommand)]
pub(crate) enum Attribute {
    /// Set attributes of an instance
    #[command(
        visible_alias = "set",
        after_help = "Example:\n  berth instance attribute put 3f2a91c0b7e4 rack=r1 ssd"
    )]
    Put {
        /// Instance ID, ID prefix or ARN
        instance: String,
        /// NAME=VALUE, or NAME alone
        #[arg(required = true)]
        attributes: Vec<String>,
    },
    /// List attributes
    #[command(visible_alias = "ls")]
    List(List),
    /// Delete attributes of an instance
    #[command(visible_alias = "rm")]
    Delete {
        /// Instance ID, ID prefix or ARN
        instance: String,
        /// Attribute names
        #[arg(required = true)]
        names: Vec<String>,
    },
}

/// Show attributes
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only attributes of this name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Only attributes with this value
    #[arg(long, value_name = "VALUE", requires = "name")]
    value: Option<String>,
    /// Only those of this instance
    #[arg(long, value_name = "ID")]
    instance: Option<String>,
}

// === impl Attribute ===

impl Attribute {
    pub(crate) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Put { instance, attributes } => {
                let attributes = parse_attributes(session, instance, &attributes).await?;
                let request = PutAttributesRequest { cluster: session.cluster(), attributes };
                let response = session.client.call(request).await?;
                show(context, session, &response, &response.attributes).await
            }
            Self::List(list) => list.run(context, session).await,
            Self::Delete { instance, names } => {
                let attributes = parse_attributes(session, instance, &names).await?;
                let request = DeleteAttributesRequest { cluster: session.cluster(), attributes };
                let response = session.client.call(request).await?;
                show(context, session, &response, &response.attributes).await
            }
        }
    }
}

/// Converts `NAME=VALUE` and `NAME` arguments to attributes of one container instance.
async fn parse_attributes(
    session: &Session,
    instance: String,
    texts: &[String],
) -> Result<Vec<Message>, Failure> {
    let target_id = api::expand_instance_ids(session, &[instance]).await?.pop();
    let one = |text: &String| {
        let (name, value) = match text.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (text.as_str(), None),
        };
        Message {
            name: Some(name.to_owned()),
            value,
            target_type: Some(TargetType::ContainerInstance.into()),
            target_id: target_id.clone(),
        }
    };
    Ok(texts.iter().map(one).collect())
}

async fn show(
    context: &Context,
    session: &Session,
    response: &impl HasDescriptor,
    attributes: &[Message],
) -> Result<(), Failure> {
    let hosts = HostNames::of(context, session, attributes.iter().map(Message::target_id).collect()).await;
    context.output.result(
        response,
        || attributes.iter().map(|attribute| attribute.name().to_owned()).collect(),
        || {
            context.output.table(
                &view::instance::attributes(attributes, &hosts, context.output.render_options().wide),
                "No attributes found.",
            )
        },
    )
}

// === impl List ===

impl List {
    async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let request = ListAttributesRequest {
            cluster: session.cluster(),
            target_type: Some(TargetType::ContainerInstance.into()),
            attribute_name: self.name,
            attribute_value: self.value,
            max_results: Some(100),
            ..ListAttributesRequest::default()
        };
        let mut attributes = api::list_all(&session.client, request).await?;
        if let Some(instance) = self.instance {
            let ids = api::expand_instance_ids(session, &[instance]).await?;
            attributes.retain(|attribute| {
                ids.iter().any(|id| crate::names::short(id) == crate::names::short(attribute.target_id()))
            });
        }
        let response = ListAttributesResponse { attributes, next_token: None };
        show(context, session, &response, &response.attributes).await
    }
}
