//! The handlers of scheduled backups. The work itself runs on the leader, in `worker` and `restore`.

use berth_backup::repository;
use berth_proto::backup::v1 as pb;
use berth_proto::backup::v1::backups_server::Backups;
use berth_state::backup::view;
use berth_state::state::View;
use berth_types::backup::{Command, Plan, Point, Subject, Work};
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_validation::backup::{self as validate, describe, histories};
use tonic::{Request, Response, Status};

use self::vault::Vault;
use crate::api::authorization::probe::Probe;
use crate::api::error::IntoStatus as _;
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::store::backups::Patience;

mod choice;
pub(crate) mod definition;
mod installation;
mod passphrase;
pub mod rebuild;
mod relay;
mod restore;
pub(crate) mod vault;
mod volumes;
mod witness;
mod worker;

/// How long a request waits for the store. It is shorter than the CLI's timeout, so that the error names the store.
const STORE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(25);

impl Backups for Handlers {
    async fn enable_backups(
        &self,
        request: Request<pb::EnableBackupsRequest>,
    ) -> RpcResult<pb::BackupsResponse> {
        let shared = self.shared();
        let whole = shared.installation().await?;
        let plan = validate::enable(request.get_ref(), &whole, shared.parts.entropy.u64(), shared.now());
        let plan = plan.map_err(ApiError::into_status)?;
        let (plan, claim) =
            ask_store(Box::pin(vault::set_up(shared, &whole, plan, request.get_ref()))).await?;
        let takes_over = request.get_ref().take_over;
        // The claim comes first, because a new plan retries the backups that have failed. It needs some plan, though.
        if let Some(claim) = claim {
            if whole.backup_plan().is_none() {
                shared.commit(Command::PutPlan(Plan { enabled_at: None, ..plan.clone() }).into()).await?;
            }
            shared.commit(Command::Claim(claim).into()).await?;
        }
        let response = self
            .change(
                request,
                |_, _, _| Ok(((), Command::PutPlan(plan.clone()).into())),
                |(), whole| Ok(all(self, whole)),
            )
            .await?;
        if takes_over {
            // The store's newest backups may be those of the other copy.
            let due = view::entries(&whole)
                .filter(|it| it.has_data() && !it.has_opted_out() && !it.awaits_restore());
            let subjects = due.map(|it| it.subject).collect();
            shared.commit(Command::Request { subjects, work: Work::Backup, repairs: false }.into()).await?;
        }
        Ok(response)
    }

    fn disable_backups(&self, request: Request<pb::DisableBackupsRequest>) -> Reply<'_, pb::BackupsResponse> {
        let disabled = |plan: &Plan| ((), Command::PutPlan(Plan { enabled_at: None, ..plan.clone() }).into());
        self.change(
            request,
            move |_, whole, _| validate::plan(whole).map(disabled),
            |(), whole| Ok(all(self, whole)),
        )
    }

    async fn set_backup_passphrase(
        &self,
        request: Request<pb::SetBackupPassphraseRequest>,
    ) -> RpcResult<pb::SetBackupPassphraseResponse> {
        let (shared, request) = (self.shared(), request.get_ref());
        let whole = shared.installation().await?;
        validate::plan(&whole).map_err(ApiError::into_status)?;
        if !vault::PASSPHRASE_LENGTH.contains(&request.passphrase.chars().count()) {
            return Err(ApiError::invalid("A passphrase must have 12 to 1,024 characters.").into_status());
        }
        ask_store(Box::pin(passphrase::set(shared, request))).await.map(Response::new)
    }

    fn describe_backups(
        &self,
        request: Request<pb::DescribeBackupsRequest>,
    ) -> Reply<'_, pb::BackupsResponse> {
        let probe = request.extensions().get::<Probe>().cloned();
        self.read(request, move |_, whole| {
            let visible =
                view::entries(whole).filter(|entry| probe.as_ref().is_some_and(|it| may_see(it, entry)));
            Ok(describe::response(whole, visible, self.shared().now()))
        })
    }

    async fn start_backup_jobs(
        &self,
        request: Request<pb::StartBackupJobsRequest>,
    ) -> RpcResult<pb::BackupsResponse> {
        let shared = self.shared();
        let whole = shared.installation().await?;
        let started = |subjects: Vec<Subject>| {
            let whole = shared.parts.consensus.view();
            describe::response(&whole, subjects.iter().filter_map(|it| view::entry(&whole, it)), shared.now())
        };
        // The request names volumes of its region, but the command is for the whole installation.
        let (subjects, command) = self
            .read(request, |request, region| validate::start(request, region, &whole))
            .await?
            .into_inner();
        shared.commit(command).await?;
        Ok(Response::new(started(subjects)))
    }

    async fn list_recovery_points(
        &self,
        request: Request<pb::ListRecoveryPointsRequest>,
    ) -> RpcResult<pb::ListRecoveryPointsResponse> {
        let subject = self
            .read(request, |request, region| validate::subject(&request.cluster, &request.volume, region));
        let subject = subject.await?.into_inner();
        let (vault, found) = points(self, &subject).await?;
        let whole = self.shared().parts.consensus.view();
        let created_at = view::entry(&whole, &subject).and_then(|it| Some(it.volume?.1.created_at));
        let render = |it: &repository::Point| pb::RecoveryPoint {
            incomplete: it.lacks.clone(),
            parent_id: it.parent.clone(),
            foreign: !vault.has_in_history(it),
            earlier_volume: created_at.is_some_and(|at| it.at_ms < at.unix_ms()),
            ..describe::point(&point(it))
        };
        Ok(Response::new(pb::ListRecoveryPointsResponse {
            recovery_points: found.iter().map(render).collect(),
        }))
    }

    async fn start_restore_job(
        &self,
        request: Request<pb::StartRestoreJobRequest>,
    ) -> RpcResult<pb::StartRestoreJobResponse> {
        let copy = Request::from_parts(
            request.metadata().clone(),
            request.extensions().clone(),
            request.get_ref().clone(),
        );
        let subject =
            self.read(copy, |request, region| validate::subject(&request.cluster, &request.volume, region));
        let (vault, mut stored) = points(self, subject.await?.get_ref()).await?;
        Box::pin(check_history(self, request.get_ref(), &vault, &stored)).await?;
        stored.retain(|it| vault.has_in_history(it) || !request.get_ref().recovery_point_id.is_empty());
        let found: Vec<Point> = stored.iter().map(point).collect();
        let chosen = validate::choose(request.get_ref(), &found, self.shared().now())
            .map_err(ApiError::into_status)?;
        let together = stored.iter().find(|it| it.id == chosen.id).map_or(&[][..], |it| &it.together);
        let level = self.shared().parts.consensus.view().level();
        self.change(
            request,
            |request, region, admission| {
                validate::restore(request, (chosen, together), (region, level), &mut admission.ids)
            },
            |mut other_volumes: Vec<String>, _| {
                let (volume, recovery_point) = (other_volumes.remove(0), Some(describe::point(chosen)));
                Ok(pb::StartRestoreJobResponse { volume, recovery_point, other_volumes })
            },
        )
        .await
    }
}

fn all(handlers: &Handlers, whole: &View) -> pb::BackupsResponse {
    describe::response(whole, view::entries(whole), handlers.shared().now())
}

/// The status of a volume's backups can quote its dump command. Whoever may start a backup needs the status too.
fn may_see(probe: &Probe, entry: &view::Entry<'_>) -> bool {
    let Some((region, volume)) = entry.volume else { return true };
    let (cluster, names) = (volume.cluster.to_string(), vec![volume.name.clone()]);
    let start =
        pb::StartBackupJobsRequest { cluster: cluster.clone(), volumes: names.clone(), ..Default::default() };
    let describe = berth_proto::volume::v1::DescribeVolumesRequest { cluster, names, ..Default::default() };
    probe.allows_in(region.region(), "/berth.volume.v1.Volumes/DescribeVolumes", &describe)
        || probe.allows_in(region.region(), "/berth.backup.v1.Backups/StartBackupJobs", &start)
}

async fn points(handlers: &Handlers, subject: &Subject) -> Result<(Vault, Vec<repository::Point>), Status> {
    let shared = handlers.shared();
    // Each listing occupies a thread.
    let _slot = shared.load.open_stream()?;
    validate::plan(&shared.parts.consensus.view()).map_err(ApiError::into_status)?;
    ask_store(Box::pin(async {
        let vault = Vault::open_with(shared, subject, Patience::Brief)?;
        let points = vault.points().await?;
        Ok((vault, points))
    }))
    .await
}

/// Asks the store itself, because a rollback may not have been noticed yet.
async fn check_history(
    handlers: &Handlers,
    request: &pb::StartRestoreJobRequest,
    vault: &Vault,
    stored: &[repository::Point],
) -> Result<(), Status> {
    let Some(testimony) = ask_store(witness::testimony(&vault.root)).await? else { return Ok(()) };
    let shared = handlers.shared();
    let whole = shared.installation().await?;
    // The original of a drill goes on making backups.
    if whole.is_drill() {
        return Ok(());
    }
    let backups = Vec::from_iter(stored.iter().map(written));
    histories::check_restore(request, &backups, &testimony, &whole.backup_history(), shared.now())
        .map_err(ApiError::into_status)
}

async fn ask_store<T>(call: impl Future<Output = std::io::Result<T>>) -> Result<T, Status> {
    let late = |_| Err(std::io::Error::other(format!("the store did not respond within {STORE_TIMEOUT:?}")));
    let result = tokio::time::timeout(STORE_TIMEOUT, call).await.unwrap_or_else(late);
    result.map_err(|error| {
        ApiError::client(format!("The backup store cannot be used: {}.", one_line(&error))).into_status()
    })
}

/// Makes an error fit for the state and for terminals. It may quote a store, a host or a dump command.
fn one_line(error: &impl ToString) -> String {
    error.to_string().chars().take(1_000).map(|one| if one.is_control() { ' ' } else { one }).collect()
}

fn written(stored: &repository::Point) -> histories::Written<'_> {
    histories::Written { id: &stored.id, owner: stored.owner, at: Timestamp::from_unix_ms(stored.at_ms) }
}

fn point(stored: &repository::Point) -> Point {
    Point {
        id: stored.id.clone(),
        at: Timestamp::from_unix_ms(stored.at_ms),
        method: stored.summary.method.as_str().to_owned(),
        size_bytes: stored.summary.bytes,
        added_bytes: stored.summary.added_bytes,
        pause_ms: stored.pause_ms,
        is_special: stored.has_no_entries(),
    }
}
