//! Stores the secrets of a file in Secrets Manager.

use berth_proto::secretsmanager::v1::{
    CreateSecretRequest, DescribeSecretRequest, GetSecretValueRequest, PutSecretValueRequest, Tag,
};

use berth_client::Failure;
use berth_client::Session;
use berth_client::deploy::Kind;
use berth_client::deploy::deployed;
use berth_client::owner;

pub(crate) async fn compare(session: &Session, name: &str, value: &str) -> Result<Kind, Failure> {
    // Check that the secret exists first. A missing secret has no tags, so reading its value would be denied to an
    // access key that is limited to one cluster.
    let request = DescribeSecretRequest { secret_id: Some(name.to_owned()) };
    let Some(found) = deployed::find(session, request).await? else { return Ok(Kind::New) };
    let request = GetSecretValueRequest { secret_id: Some(name.to_owned()), ..Default::default() };
    let Some(stored) = deployed::find(session, request).await? else { return Ok(Kind::New) };
    if stored.secret_string() == value {
        return Ok(Kind::Unchanged);
    }
    // The other cluster's deployers could read the new value.
    match owner::other_of_secret(session, name, &found.tags) {
        Some(other) => Err(Failure::rejected(format!("secret {name} belongs to the cluster {other}"))
            .hint("choose another name, or remove the secret's tag berth:cluster to share it")),
        None => Ok(Kind::Changed),
    }
}

/// `is_version` says that the name stands for this value alone, as with the `secrets` and `configs` of Compose.
pub(crate) async fn put(session: &Session, name: &str, value: &str, is_version: bool) -> Result<(), Failure> {
    let kind = compare(session, name, value).await?;
    let mut tags = owner::secret(session);
    if is_version {
        tags.push(Tag { key: Some(owner::GENERATED.to_owned()), value: Some("true".to_owned()) });
    }
    let (name, secret_string) = (Some(name.to_owned()), Some(value.to_owned()));
    if kind == Kind::New {
        session.client.call(CreateSecretRequest { name, secret_string, tags, ..Default::default() }).await?;
    } else if kind == Kind::Changed {
        let request = PutSecretValueRequest { secret_id: name, secret_string, ..Default::default() };
        session.client.call(request).await?;
    }
    Ok(())
}
