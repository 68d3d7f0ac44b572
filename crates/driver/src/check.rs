//! Tests a machine driver against the driver contract, using two real machines.
//!
//! The machines never join, and are tagged with the id of a nonexistent installation, so the check can run beside a
//! live installation. The check stops at the first broken rule, and always deletes what it created.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_process::entropy::Entropy;
use tokio::time::Instant;

use crate::contract::{CLUSTER_TAG, Code, Create, Description, Error, Machine, State, feature};
use crate::driver::Driver;

const POLL: Duration = Duration::from_secs(1);

/// The machine type, zone and image of the machines that the contract check creates, and the check's timeout.
#[derive(Clone, Debug)]
pub struct Options {
    /// The machine type. Defaults to the type with the least memory.
    pub shape: Option<String>,
    /// The zone. Defaults to the first zone that offers the chosen machine type.
    pub zone: Option<String>,
    /// The machine image. Defaults to the driver's first image.
    pub image: Option<String>,
    /// How long to wait for a machine to be listed, to start running, or to be deleted.
    pub timeout: Duration,
}

/// The result of checking one rule of the driver contract.
#[derive(Clone, Debug)]
pub struct Step {
    /// A description of the rule that was checked.
    pub rule: &'static str,
    /// How the driver broke the rule, or `None` if it passed.
    pub problem: Option<String>,
    pub elapsed: Duration,
}

/// Checks that a machine driver follows the driver contract. Calls `report` after each step, and returns whether all
/// steps passed.
pub async fn run(driver: &Driver, options: &Options, report: &mut impl FnMut(Step)) -> bool {
    run_until(driver, options, std::future::pending(), report).await
}

/// Like [`run`], but if `stop` completes first, the check skips to the cleanup and fails.
pub async fn run_until(
    driver: &Driver,
    options: &Options,
    stop: impl Future<Output = ()>,
    report: &mut impl FnMut(Step),
) -> bool {
    let cluster = format!("check-{:016x}", Entropy::system().u64());
    let mut check = Check { driver, options, cluster, created: BTreeSet::new() };
    let passed = tokio::select! {
        // Each machine's token is recorded before `create` is called, so the cleanup also finds machines left by an
        // interrupted call.
        passed = Box::pin(check.rules(report)) => passed.is_some(),
        () = stop => false,
    };
    step(report, "nothing is left behind", check.clean_up()).await.is_some() && passed
}

impl Default for Options {
    fn default() -> Self {
        Self { shape: None, zone: None, image: None, timeout: Duration::from_secs(300) }
    }
}

type Outcome<T = ()> = Result<T, String>;

struct Check<'a> {
    driver: &'a Driver,
    options: &'a Options,
    cluster: String,
    /// The tokens and ids of the machines that may exist and need cleaning up.
    created: BTreeSet<(String, Option<String>)>,
}

// === impl Check ===

impl Check<'_> {
    async fn rules(&mut self, report: &mut impl FnMut(Step)) -> Option<()> {
        let driver = self.driver;
        let (description, request) = step(report, "describe returns a shape", self.describe()).await?;
        let token = request.token.as_str();
        step(report, "list is empty for a new installation", self.listed(&[])).await?;
        step(report, "delete of an unknown token returns gone", self.delete(None, token)).await?;
        let rule = "two concurrent creates return one machine";
        let id = &step(report, rule, self.create_twice(&request)).await?;
        let repeat = async { same(id, &self.create(&request).await?) };
        step(report, "a repeated create returns the same machine", repeat).await?;
        step(report, "list returns the machine once, with its tags", self.listed(&[(id, &request)])).await?;
        step(report, "get reports running", self.reaches(id, State::Running)).await?;
        if description.has(feature::CONSOLE) {
            let console = async { driver.console(Some(id), token).await.map_err(failed) };
            step(report, "console returns text", console).await?;
        }
        step(report, "delete ends with gone", self.delete(Some(id), token)).await?;
        step(report, "get reports gone, not an error", self.reaches(id, State::Gone)).await?;
        step(report, "list omits the deleted machine", self.listed(&[])).await?;
        step(report, "a repeated delete returns gone", self.delete(Some(id), token)).await?;
        let second = Create { token: new_token(), ..request.clone() };
        let by_token = async {
            let id = self.create(&second).await?;
            self.delete(None, &second.token).await?;
            self.reaches(&id, State::Gone).await
        };
        step(report, "delete finds a new machine by its token alone", by_token).await
    }

    async fn describe(&self) -> Outcome<(Description, Create)> {
        let description = self.driver.describe().await.map_err(failed)?;
        let Options { shape, zone, image, .. } = self.options;
        let offered = description.shapes.iter().filter(|one| {
            shape.as_ref().is_none_or(|name| *name == one.name)
                && (zone.is_none() || one.zone.is_none() || one.zone == *zone)
        });
        let chosen = offered.min_by_key(|one| one.mem_mib).ok_or_else(|| {
            let names: BTreeSet<_> = description.shapes.iter().map(|one| &one.name).collect();
            format!("no shape matches; the driver offers {names:?}")
        })?;
        let token = new_token();
        let tags = [(CLUSTER_TAG, self.cluster.as_str()), ("berth:group", "check"), ("berth:token", &token)];
        let request = Create {
            tags: BTreeMap::from(tags.map(|(key, value)| (key.to_owned(), value.to_owned()))),
            token,
            group: "check".to_owned(),
            shape: chosen.name.clone(),
            zone: zone.as_ref().or(chosen.zone.as_ref()).cloned().unwrap_or_default(),
            image: image.as_ref().or_else(|| description.images.first()).cloned().unwrap_or_default(),
            ..Create::default()
        };
        Ok((description, request))
    }

    async fn create(&mut self, request: &Create) -> Outcome<String> {
        self.created.insert((request.token.clone(), None));
        let result = self.driver.create(&with_token_tag(request)).await;
        self.record(result).map_err(failed)
    }

    /// Sends the same `create` request twice concurrently. One call may fail with `conflict`, which Berth retries.
    async fn create_twice(&mut self, request: &Create) -> Outcome<String> {
        self.created.insert((request.token.clone(), None));
        let (first, second) = tokio::join!(self.driver.create(request), self.driver.create(request));
        match (self.record(first), self.record(second)) {
            (Ok(first), Ok(second)) => same(&first, &second).map(|()| first),
            (Ok(id), Err(error)) | (Err(error), Ok(id)) if error.code == Code::Conflict => Ok(id),
            (Err(error), _) | (_, Err(error)) => Err(failed(error)),
        }
    }

    fn record(&mut self, result: Result<Machine, Error>) -> Result<String, Error> {
        let Machine { id, token, .. } = result?;
        self.created.insert((token, Some(id.clone())));
        Ok(id)
    }

    async fn listed(&self, expected: &[(&String, &Create)]) -> Outcome {
        let mut wait = self.wait();
        loop {
            let machines = self.driver.list(&self.cluster).await.map_err(failed)?;
            let ids: Vec<_> = machines.iter().map(|machine| &machine.id).collect();
            let expected_ids: Vec<_> = expected.iter().map(|(id, _)| *id).collect();
            if ids != expected_ids {
                wait.again(format!("list returned the ids {ids:?} instead of {expected_ids:?}")).await?;
                continue;
            }
            for (machine, (_, request)) in machines.iter().zip(expected) {
                if machine.token != request.token {
                    return Err(format!("its token is {}, not {}", machine.token, request.token));
                }
                let lost = request.tags.iter().find(|(key, value)| machine.tags.get(*key) != Some(*value));
                if let Some((key, value)) = lost {
                    return Err(format!("it lacks the tag {key}={value}"));
                }
            }
            return Ok(());
        }
    }

    async fn reaches(&self, id: &str, wanted: State) -> Outcome {
        let mut wait = self.wait();
        loop {
            let Machine { state, reason, .. } = self.driver.get(id).await.map_err(failed)?;
            if state == wanted {
                return Ok(());
            }
            let reason = reason.map(|reason| format!(" ({reason})")).unwrap_or_default();
            wait.again(format!("machine {id} is {state}{reason}")).await?;
        }
    }

    async fn delete(&self, id: Option<&str>, token: &str) -> Outcome {
        let mut wait = self.wait();
        loop {
            match self.driver.delete(id, token).await {
                Ok(State::Gone) => return Ok(()),
                Ok(state) => wait.again(format!("delete returned {state}")).await?,
                Err(error) if matches!(error.code, Code::Conflict | Code::Throttled) => {
                    wait.again(failed(error)).await?;
                }
                Err(error) => return Err(failed(error)),
            }
        }
    }

    /// Deletes every machine that the check created. If the driver's `list` works, uses it to confirm the deletions,
    /// because `delete` itself may be broken.
    async fn clean_up(&self) -> Outcome {
        if self.created.is_empty() {
            return Ok(());
        }
        let listed = self.driver.list(&self.cluster).await.unwrap_or_default();
        let mut all = self.created.clone();
        all.extend(listed.into_iter().map(|machine| (machine.token, Some(machine.id))));
        let mut deleted = Ok(());
        for (token, id) in all.iter().rev() {
            deleted = deleted.and(self.delete(id.as_deref(), token).await);
        }
        let tokens: BTreeSet<_> = all.iter().map(|(token, _)| token).collect();
        let left = match self.driver.list(&self.cluster).await {
            Ok(machines) if machines.is_empty() && deleted.is_ok() => Ok(()),
            Ok(_) => deleted.and(self.listed(&[]).await),
            Err(_) => deleted,
        };
        left.map_err(|problem| format!("{problem}; look for the machines {tokens:?} and delete them"))
    }

    fn wait(&self) -> Wait {
        Wait { since: Instant::now(), timeout: self.options.timeout }
    }
}

struct Wait {
    since: Instant,
    timeout: Duration,
}

impl Wait {
    /// Sleeps before the next poll, or fails with `problem` once the timeout has passed.
    async fn again(&mut self, problem: String) -> Outcome {
        if self.since.elapsed() >= self.timeout {
            return Err(format!("{problem} after {:?}", self.timeout));
        }
        tokio::time::sleep((self.since.elapsed() / 2).clamp(POLL / 10, POLL * 5)).await;
        Ok(())
    }
}

async fn step<T>(
    report: &mut impl FnMut(Step),
    rule: &'static str,
    test: impl Future<Output = Outcome<T>>,
) -> Option<T> {
    let started = Instant::now();
    let outcome = test.await;
    report(Step { rule, problem: outcome.as_ref().err().cloned(), elapsed: started.elapsed() });
    outcome.ok()
}

fn with_token_tag(request: &Create) -> Create {
    let mut request = request.clone();
    request.tags.insert("berth:token".to_owned(), request.token.clone());
    request
}

fn same(first: &str, second: &str) -> Outcome {
    (first == second).then_some(()).ok_or_else(|| format!("one token gave the machines {first} and {second}"))
}

fn failed(error: Error) -> String {
    format!("error {}: {}", error.code, error.message)
}

/// Generates a random machine token in the format that real machines use, which resembles an EC2 instance id.
fn new_token() -> String {
    format!("i-0{:016x}", Entropy::system().u64())
}

#[cfg(test)]
mod tests;
