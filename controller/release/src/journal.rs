//! What a release records of its progress, so that another leader can continue it.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_client::deploy::condition::Waiter;
use berth_client::{Context, Failure, Reporter, Session};
use berth_proto::admin::v1::{ReleaseService, ServiceGoal};
use berth_proto::convention::phrase;
use berth_proto::ecs::v1 as ecs;
use futures::future::BoxFuture;

use crate::step::Rollout;

/// The timeout of every wait. The job ends a release at its deadline, which is sooner.
pub(crate) const FOREVER: Duration = Duration::from_hours(48);

/// The record of one release, or of a rehearsal.
pub trait Journal: Send + Sync {
    /// Whether the writes go to a copy of the state, where no task starts and there is nothing to wait for.
    fn is_rehearsal(&self) -> bool;

    /// Returns the deployment of a service that the release has changed.
    fn deployment(&self, service: &str) -> Option<ecs::Deployment>;

    /// Records the task definition of a service or stack with the next entry. Retention keeps it, with its images and files.
    fn note_definition(&self, name: &str, arn: &str);

    /// Returns something that a service would need to start with this task definition, and that is gone.
    fn missing<'a>(
        &'a self,
        service: &'a str,
        definition: &'a ecs::TaskDefinition,
    ) -> BoxFuture<'a, Option<Missing>>;

    fn set_wait(&self, wait: Option<Wait>);

    fn begin(&self) -> BoxFuture<'_, Result<Box<dyn Transaction>, Failure>>;
}

/// Calls whose changes become one log entry.
pub trait Transaction: Send + Sync {
    /// Notes to this context's reporter count only if the transaction commits.
    fn context(&self) -> &Context;

    fn session(&self) -> &Session;

    /// Commits unless `service` has changed since the beginning.
    fn commit(
        self: Box<Self>,
        service: String,
        purpose: Purpose,
    ) -> BoxFuture<'static, Result<Committed, Failure>>;
}

/// What a transaction does to its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The same entry records that the release has deployed the service, so that it does so once.
    Deploy(Rollout),
    Delete,
    /// Leaves its tasks alone.
    Adjust,
}

#[derive(Clone, Debug)]
pub struct Missing {
    pub cause: String,
    pub cure: String,
    /// False if a registry could only not be reached.
    pub is_certain: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    Yes,
    Conflict,
}

#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The services that the first plan changes or deletes, and those of them that get new tasks in any case.
    pub due: BTreeSet<String>,
    pub forced: BTreeSet<String>,
    pub deployed: BTreeSet<String>,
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
        purpose: Purpose,
        change: &Change<'_>,
    ) -> Result<(), Failure> {
        loop {
            let transaction = self.journal.begin().await?;
            change(transaction.context().clone(), transaction.session().clone()).await?;
            if transaction.commit(service.to_owned(), purpose).await? == Committed::Yes {
                return Ok(());
            }
        }
    }

    pub(crate) async fn until_released(&self, service: &str) -> Result<(), Failure> {
        let Some(deployment) = self.deployment(service) else { return Ok(()) };
        let quiet = self.quiet();
        let waiter = Waiter::new(&quiet, self.session, FOREVER);
        let released = waiter.until_released(service, deployment);
        // The next deployment would stop a migration halfway.
        let text = format!("{} of {service}", phrase::RELEASE_COMMAND_WAIT);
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
        let deployment = self.deployment(service);
        // A newer release would stop a migration halfway.
        let is_safe_step = goal != ServiceGoal::Completed;
        let wait = Wait { subject: service.to_owned(), text: Waiter::text(service, goal), is_safe_step };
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
