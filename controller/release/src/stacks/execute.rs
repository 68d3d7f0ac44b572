//! Deploys a workspace's stacks. A run can be interrupted after any request: the next one waits for the stacks that are in
//! progress, and deploys the remaining differences.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::Failure;
use berth_client::deploy::{Kind, Resource, deployed};
use berth_client::names::short;
use berth_client::stack::copilot::delete_job;
use berth_client::stack::{self, DesiredStack, Stacks, output};
use berth_proto::admin::v1::{ProjectStack, ProjectStacks, ReleaseOptions};
use berth_proto::cloudformation::v1::Stack;
use berth_proto::elb::v2::DescribeRulesRequest;

use super::comparison::{self, Comparison};
use super::schedule;
use crate::journal::{FOREVER, Run, Wait};

type Parameters = BTreeMap<String, String>;

struct Execution<'a> {
    run: &'a Run<'a>,
    stacks: Stacks<'a>,
    found: Comparison,
}

pub(crate) async fn run(
    run: &Run<'_>,
    part: &ProjectStacks,
    options: &ReleaseOptions,
) -> Result<(), Failure> {
    let quiet = run.quiet();
    let stacks =
        Stacks::new(&quiet, &deployed::limited_to(run.session, &[short(&run.session.cluster)]), FOREVER);
    for (name, known) in &stacks.all().await? {
        if comparison::is_own(part, known) && stack::is_busy(known) {
            run.wait(wait_for(name), Box::pin(stacks.wait_until_idle(known.stack_id()))).await?;
        }
    }
    // Those stacks may have gained data, so the checks run again.
    let found = Box::pin(comparison::read(run.session, part, options)).await?;
    let execution = Execution { run, stacks, found };
    Box::pin(execution.prune()).await?;
    Box::pin(execution.deploy(&part.workloads)).await
}

/// Returns the wait for a stack. It is never a safe step: a newer release would have to wait for the same stack, and
/// may have other workloads.
fn wait_for(stack: &str) -> Wait {
    Wait { subject: stack.to_owned(), text: format!("waiting for the stack {stack}"), is_safe_step: false }
}

// === impl Execution ===

impl Execution<'_> {
    async fn prune(&self) -> Result<(), Failure> {
        let Comparison { gone, pruned, .. } = &self.found;
        let Some(first) = gone.first() else { return Ok(()) };
        for stack in gone {
            delete_job(self.run.session, stack).await?;
        }
        self.run.wait(wait_for(first.stack_name()), Box::pin(self.stacks.delete_all(gone, pruned))).await?;
        gone.iter().for_each(|it| {
            self.run.context.reporter.note(&format!("{} is DELETE_COMPLETE", it.stack_name()))
        });
        Ok(())
    }

    /// Workloads are deployed concurrently, and a failed workload does not block the others.
    async fn deploy(&self, workloads: &[ProjectStack]) -> Result<(), Failure> {
        let shared = &self.found.desired[0];
        let environment = self.finish(shared, self.start(shared, Parameters::new()).await?).await?;
        let (mut taken, mut started) = (self.priorities(&environment).await?, Vec::new());
        for (workload, stack) in workloads.iter().zip(&self.found.desired[1..]) {
            let parameters =
                self.parameters(workload, self.found.existing.get(&stack.name), &mut taken).await?;
            started.push((self.start(stack, parameters.clone()).await, workload, stack, parameters));
        }
        // A rejected stack gets another attempt at the end, because it may import an export of another workload.
        started.sort_by_key(|(id, ..)| id.is_err());
        let mut failures = Vec::new();
        for (id, workload, stack, parameters) in started {
            let id = if id.is_ok() { id } else { self.start(stack, parameters).await };
            match Box::pin(async { self.complete(workload, &self.finish(stack, id?).await?).await }).await {
                Ok(Some(arn)) => self.run.journal.note_definition(&stack.name, &arn),
                Ok(None) => {}
                Err(failure) => failures.push(failure),
            }
        }
        let last = failures.pop();
        failures.iter().for_each(|failure| self.run.context.reporter.warn(&failure.message));
        last.map_or(Ok(()), Err)
    }

    /// Starts creating or updating a stack. Returns its id, or `None` if it needs no change.
    async fn start(&self, stack: &DesiredStack, parameters: Parameters) -> Result<Option<String>, Failure> {
        let known = self.found.existing.get(&stack.name);
        if !self.found.changes.changes(Resource::Stack, &stack.name)
            || Box::pin(stack.compare_deployed(self.run.session, known)).await? == Kind::Unchanged
        {
            return Ok(None);
        }
        Box::pin(self.stacks.start(stack, parameters, known)).await.map(Some)
    }

    async fn finish(&self, stack: &DesiredStack, id: Option<String>) -> Result<Stack, Failure> {
        let Some(id) = id else {
            return Ok(self.found.existing.get(&stack.name).cloned().unwrap_or_default());
        };
        let finished = self.run.wait(wait_for(&stack.name), Box::pin(self.stacks.finish(&id))).await?;
        self.run.context.reporter.note(&format!("{} is {}", stack.name, finished.stack_status()));
        Ok(finished)
    }

    /// Returns the rule priorities that are in use on the environment's listeners.
    async fn priorities(&self, environment: &Stack) -> Result<BTreeSet<i64>, Failure> {
        let mut taken = BTreeSet::new();
        for listener in
            environment.outputs.iter().filter(|output| output.output_key().ends_with("ListenerArn"))
        {
            let request =
                DescribeRulesRequest { listener_arn: listener.output_value.clone(), ..Default::default() };
            let rules = self.run.session.client.call(request).await?.rules;
            taken.extend(rules.iter().filter_map(|rule| rule.priority().parse::<i64>().ok()));
        }
        Ok(taken)
    }

    /// Chooses a workload's stack parameters. A listener rule keeps its priority as long as the priority is in the
    /// range assigned to the rule. A service with auto scaling keeps its desired count.
    async fn parameters(
        &self,
        workload: &ProjectStack,
        known: Option<&Stack>,
        taken: &mut BTreeSet<i64>,
    ) -> Result<Parameters, Failure> {
        let mut parameters = BTreeMap::new();
        let previous = known
            .filter(|known| !stack::was_never_created(known))
            .map_or(&[][..], |known| known.parameters.as_slice());
        for range in &workload.priorities {
            let (name, mut band) = (&range.parameter, range.min..=range.max);
            let own = previous
                .iter()
                .find(|one| one.parameter_key() == name)
                .and_then(|one| one.parameter_value().parse().ok());
            let priority =
                own.filter(|own| band.contains(own)).or_else(|| band.find(|free| taken.insert(*free)));
            parameters.insert(name.clone(), priority.unwrap_or(range.min).to_string());
        }
        if let Some(range) = &workload.desired_count {
            let service = deployed::service(self.run.session, &workload.workload)
                .await?
                .filter(|service| service.status() == "ACTIVE");
            let count = service.map_or(range.min, |service| {
                i64::from(service.desired_count()).min(range.max).max(range.min)
            });
            parameters.insert(range.parameter.clone(), count.to_string());
        }
        Ok(parameters)
    }

    /// Finishes a workload after its stack is deployed. Returns its task definition, whose images a rollback needs.
    async fn complete(&self, workload: &ProjectStack, stack: &Stack) -> Result<Option<String>, Failure> {
        schedule::put(self.run.session, workload.job.as_ref(), stack).await?;
        if workload.job.is_some() {
            return Ok(output(stack, "TaskDefinition").map(str::to_owned));
        }
        Ok(deployed::service(self.run.session, &workload.workload).await?.and_then(|it| it.task_definition))
    }
}
