//! What a release records of its progress, so that another leader can continue it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_client::deploy::condition::Waiter;
use berth_client::{Context, Failure, Reporter, Session};
use berth_proto::admin::v1::{ReleaseService, ServiceGoal};
use berth_proto::ecs::v1 as ecs;
use futures::future::BoxFuture;

/// The timeout of every wait. The job ends a release at its deadline, which is sooner.
pub(crate) const FOREVER: Duration = Duration::from_hours(48);

/// The record of one release, or of a rehearsal.
pub trait Journal: Send + Sync {
    /// Whether the writes go to a copy of the state, where no task starts and there is nothing to wait for.
    fn is_rehearsal(&self) -> bool;

    /// Returns what has been recorded, or `None` before [`Entry::Planned`].
    fn progress(&self) -> Option<Progress>;

    /// Returns the deployment of a service that the release has changed.
    fn deployment(&self, service: &str) -> Option<ecs::Deployment>;

    fn record(&self, entry: Entry) -> BoxFuture<'_, Result<(), Failure>>;

    fn set_wait(&self, wait: Option<Wait>);

    fn begin(&self) -> BoxFuture<'_, Result<Box<dyn Transaction>, Failure>>;
}

/// Calls whose changes become one log entry.
pub trait Transaction: Send + Sync {
    /// Notes to this context's reporter count only if the transaction commits.
    fn context(&self) -> &Context;

    fn session(&self) -> &Session;

    /// Commits unless `service` has changed since the beginning. With `is_deployed`, the same entry records that the release
    /// has deployed the service.
    fn commit(
        self: Box<Self>,
        service: String,
        is_deployed: bool,
    ) -> BoxFuture<'static, Result<Committed, Failure>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    Yes,
    Conflict,
}

#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The services that the first plan changes, and those of them that need a forced deployment.
    pub due: BTreeSet<String>,
    pub forced: BTreeSet<String>,
}

#[derive(Debug)]
pub enum Entry {
    Planned {
        due: BTreeSet<String>,
        forced: BTreeSet<String>,
    },
    /// The ARN of a task definition for each service or stack. They are kept with the release, and so are their images and files.
    Definitions(BTreeMap<String, String>),
}

#[derive(Clone, Debug)]
pub struct Wait {
    /// The service or the stack.
    pub subject: String,
    /// Such as `waiting for db to become healthy`.
    pub text: String,
    /// Whether a newer release may take over meanwhile.
    pub is_safe_step: bool,
}

/// What the execution of a release works with. Notes to the context's reporter reach the user.
pub struct Run<'a> {
    pub context: &'a Context,
    pub session: &'a Session,
    pub journal: &'a dyn Journal,
}

/// The calls that change one service.
pub(crate) type Change<'a> = dyn Fn(Context, Session) -> BoxFuture<'a, Result<(), Failure>> + Sync + 'a;

// === impl Run ===

impl Run<'_> {
    /// Makes `change` one log entry. It is repeated if another call has changed the service meanwhile.
    pub(crate) async fn change(
        &self,
        service: &str,
        is_deployed: bool,
        change: &Change<'_>,
    ) -> Result<(), Failure> {
        loop {
            let transaction = self.journal.begin().await?;
            change(transaction.context().clone(), transaction.session().clone()).await?;
            if transaction.commit(service.to_owned(), is_deployed).await? == Committed::Yes {
                return Ok(());
            }
        }
    }

    /// Makes `change`, unless this release has done so before an election, and waits for the service's release command.
    pub(crate) async fn deploy(&self, service: &str, change: &Change<'_>) -> Result<(), Failure> {
        if self.deployment(service).is_none() {
            self.change(service, true, change).await?;
        }
        let Some(deployment) = self.deployment(service) else { return Ok(()) };
        let quiet = self.quiet();
        let waiter = Waiter::new(&quiet, self.session, FOREVER);
        let released = waiter.until_released(service, deployment);
        // The next deployment would stop a migration halfway.
        let text = format!("waiting for the release command of {service}");
        self.wait(Wait { subject: service.to_owned(), text, is_safe_step: false }, Box::pin(released)).await
    }

    pub(crate) fn deployment(&self, service: &str) -> Option<ecs::Deployment> {
        self.journal.deployment(service)
    }

    pub(crate) async fn wait<T>(&self, wait: Wait, until: BoxFuture<'_, T>) -> T {
        self.journal.set_wait(Some(wait));
        let result = until.await;
        self.journal.set_wait(None);
        result
    }

    /// Waits for a service. If another call deploys it meanwhile, that deployment decides.
    pub(crate) async fn until(
        &self,
        waiter: &Waiter<'_>,
        service: &str,
        goal: ServiceGoal,
    ) -> Result<(), Failure> {
        let (text, deployment) = (Waiter::text(service, goal), self.deployment(service));
        let wait = Wait { subject: service.to_owned(), text, is_safe_step: true };
        self.wait(wait, Box::pin(waiter.until_newest(service, goal, deployment.as_ref()))).await
    }

    /// Waits until the services of a release that has made all its changes have reached their goals.
    pub async fn verify(&self, services: &[ReleaseService]) -> Result<(), Failure> {
        // A client that follows the release reports these waits itself, in more detail.
        let quiet = self.quiet();
        let waiter = Waiter::new(&quiet, self.session, FOREVER).among(services);
        for service in services.iter().filter(has_goal) {
            self.until(&waiter, &service.name, service.goal()).await?;
        }
        for service in services.iter().filter(must_be_healthy) {
            self.until(&waiter, &service.name, ServiceGoal::Stable).await?;
        }
        Ok(())
    }

    pub(crate) fn quiet(&self) -> Context {
        Context { reporter: Reporter::default(), ..self.context.clone() }
    }
}

fn has_goal(service: &&ReleaseService) -> bool {
    service.goal() != ServiceGoal::Unspecified
}

fn must_be_healthy(service: &&ReleaseService) -> bool {
    service.goal() == ServiceGoal::Healthy
}
