//! A client whose writes go to a copy of the state, which a controller drops afterwards (docs/design/releases.md).

use std::sync::{Arc, OnceLock};

use berth_proto::admin::v1::dry_runs_client::DryRunsClient;
use berth_proto::admin::v1::{DryRunRequest, DryRunResponse};
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::{CALL_TIMEOUT, Client, MAX_RESPONSE_BYTES, RetrySafety};
use crate::failure::{Failure, from_status};

/// These change nothing, so the real state answers those that a dry run does not offer.
const READS: [&str; 4] = ["Describe", "List", "Get", "StartLogin"];

pub struct DryRun {
    stream: Mutex<(mpsc::Sender<DryRunRequest>, Streaming<DryRunResponse>)>,
    abandoned: OnceLock<String>,
}

impl Client {
    /// Returns a client whose writes change only a copy of the state.
    pub async fn begin_dry_run(&self) -> Result<Self, Failure> {
        let stream = self.call_with_failover(RetrySafety::Safe, |controller| {
            let mut client =
                DryRunsClient::new(controller.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES);
            let (sender, requests) = mpsc::channel(1);
            // The channel is empty, so this cannot fail.
            let _ = sender.try_send(DryRunRequest::default());
            async move { Ok((sender, client.dry_run(ReceiverStream::new(requests)).await?.into_inner())) }
        });
        let dry_run = DryRun { stream: Mutex::new(stream.await?), abandoned: OnceLock::new() };
        Ok(Self { dry_run: Some(Arc::new(dry_run)), ..self.clone() })
    }

    pub fn dry_run(&self) -> Option<&DryRun> {
        self.dry_run.as_deref()
    }
}

impl DryRun {
    /// Returns the encoded response, or `None` for a read that the real state must answer.
    pub(super) async fn call(
        &self,
        request_type: &str,
        request: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let exchange = async {
            let (sender, responses) = &mut *self.stream.lock().await;
            // If the stream has ended, its responses say why.
            let _ = sender.send(DryRunRequest { request_type: request_type.to_owned(), request }).await;
            responses.message().await
        };
        let result = match tokio::time::timeout(CALL_TIMEOUT, exchange).await {
            Ok(Ok(Some(result))) => result,
            Ok(Err(status)) => return Err(self.abandon(from_status(&status).message)),
            Ok(Ok(None)) | Err(_) => return Err(self.abandon("the controller did not respond".to_owned())),
        };
        let name = request_type.rsplit('.').next().unwrap_or_default().trim_end_matches("Request");
        match Code::from(result.code) {
            Code::Ok => Ok(Some(result.response)),
            Code::Unimplemented if READS.iter().any(|verb| name.starts_with(verb)) => Ok(None),
            Code::Unimplemented if result.details.is_empty() => {
                Err(self.abandon(format!("{name} cannot be tried")))
            }
            code => Err(from_status(&Status::with_details(code, result.message, result.details.into()))),
        }
    }

    /// Records that the dry run cannot tell whether the real calls would succeed. Returns a failure that ends it.
    fn abandon(&self, reason: String) -> Failure {
        Failure::rejected(self.abandoned.get_or_init(|| reason))
    }

    pub fn abandoned(&self) -> Option<&String> {
        self.abandoned.get()
    }
}
