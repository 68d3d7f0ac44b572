//! The handlers and messages of EC2 key pairs.

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::key_pairs_server::KeyPairs;
use berth_types::core::error::Exception;
use berth_types::ec2::vpc::{KeyPair, Kind, Resource};
use berth_validation::ec2::vpc::key_pair;
use tonic::Request;

use super::render::{tags, text};
use super::select::{Filterable, Selection, select};
use super::vpc::{edits, named};
use crate::api::handlers::{Handlers, Reply};

impl KeyPairs for Handlers {
    edits! {
        delete_key_pair(DeleteKeyPairRequest) = key_pair::delete;
    }

    fn import_key_pair(
        &self,
        request: Request<pb::ImportKeyPairRequest>,
    ) -> Reply<'_, pb::ImportKeyPairResponse> {
        self.edit_vpc(request, key_pair::import, |pair, _| pb::ImportKeyPairResponse {
            key_name: text(&pair.spec.name),
            key_pair_id: text(&pair.id),
            tags: tags(&pair.tags),
        })
    }

    fn describe_key_pairs(
        &self,
        request: Request<pb::DescribeKeyPairsRequest>,
    ) -> Reply<'_, pb::DescribeKeyPairsResponse> {
        self.read_vpc(request, |request, catalog| {
            let mut ids = request.key_pair_ids.clone();
            for name in &request.key_names {
                ids.push(key_pair::by_name(name, catalog)?.id);
            }
            let all =
                named(&ids, catalog)?.iter().map(|pair| render(pair, request.include_public_key())).collect();
            let (key_pairs, _) =
                select(all, &Selection { filters: &request.filters, ..Selection::default() })?;
            Ok(pb::DescribeKeyPairsResponse { key_pairs })
        })
    }
}

impl Filterable for pb::KeyPairInfo {
    const MISSING: (Exception, &'static str) = (KeyPair::MISSING, KeyPair::TYPE);

    fn id(&self) -> &str {
        self.key_pair_id()
    }

    fn tags(&self) -> &[pb::Tag] {
        &self.tags
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        match filter {
            "key-name" => Some(vec![self.key_name()]),
            "key-pair-id" => Some(vec![self.key_pair_id()]),
            _ => None,
        }
    }
}

fn render(pair: &Resource<KeyPair>, has_key: bool) -> pb::KeyPairInfo {
    pb::KeyPairInfo {
        key_name: text(&pair.spec.name),
        key_pair_id: text(&pair.id),
        key_type: text(if pair.spec.public_key.starts_with("ssh-rsa") { "rsa" } else { "ed25519" }),
        public_key: text(&pair.spec.public_key).filter(|_| has_key),
        tags: tags(&pair.tags),
    }
}
