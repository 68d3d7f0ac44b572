//! Tests the contract check with fake drivers that each break one rule.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::Mutex;

use super::*;
use crate::backend::Backend;

/// A fake driver backend that stores its machines in memory.
#[derive(Default)]
struct Cloud {
    fault: &'static str,
    machines: Mutex<Vec<Machine>>,
    creates: Mutex<usize>,
}

#[async_trait]
impl Backend for Cloud {
    async fn describe(&self) -> Result<Description, Error> {
        let shapes = if self.fault == "no shapes" { "" } else { r#"{"name":"s","cpu":1,"memMiB":512}"# };
        let text = format!(r#"{{"name":"cloud","features":["console"],"shapes":[{shapes}]}}"#);
        Ok(serde_json::from_str(&text).unwrap())
    }

    async fn create(&self, request: &Create) -> Result<Machine, Error> {
        let (mut machines, mut creates) = (self.machines.lock().await, self.creates.lock().await);
        *creates += 1;
        let forgets = matches!((self.fault, *creates), ("races", 2) | ("forgets", 3));
        if let Some(machine) = machines.iter().find(|one| one.token == request.token && !forgets) {
            return Ok(machine.clone());
        }
        let state = if self.fault == "never boots" { State::Starting } else { State::Running };
        let mut machine = Machine::new(creates.to_string(), &request.token, state);
        machine.tags.clone_from(&request.tags);
        machine.tags.retain(|key, _| self.fault != "drops tags" || key == CLUSTER_TAG);
        machines.push(machine.clone());
        if self.fault == "hangs" {
            drop((machines, creates));
            return std::future::pending().await;
        }
        Ok(machine)
    }

    async fn list(&self, _: &str) -> Result<Vec<Machine>, Error> {
        match self.fault {
            "cannot list" => Err(Error::new(Code::Auth, "expired")),
            "lists nothing" => Ok(Vec::new()),
            _ => Ok(self.machines.lock().await.clone()),
        }
    }

    async fn get(&self, id: &str) -> Result<Machine, Error> {
        match self.machines.lock().await.iter().find(|one| one.id == id) {
            None if self.fault == "get fails when gone" => Err(Error::unknown("404")),
            found if self.fault == "lists deleted" && found.is_some_and(|one| one.reason.is_some()) => {
                Ok(Machine::gone(id))
            }
            found => Ok(found.cloned().unwrap_or_else(|| Machine::gone(id))),
        }
    }

    async fn delete(&self, id: Option<&str>, token: &str) -> Result<State, Error> {
        let mut machines = self.machines.lock().await;
        let at = machines.iter().position(|one| id.map_or(one.token == token, |id| one.id == id));
        match (self.fault, at, id) {
            ("rejects unknown tokens", None, None) | ("deletes only once", None, Some(_)) => {
                return Err(Error::unknown("404"));
            }
            ("never deletes", Some(_), _) => return Ok(State::Stopping),
            ("lists deleted", Some(at), _) => machines[at].reason = Some("deleted".to_owned()),
            ("needs an id", _, None) | (_, None, _) => {}
            (_, Some(at), _) => drop(machines.remove(at)),
        }
        Ok(State::Gone)
    }

    async fn console(&self, _: Option<&str>, _: &str) -> Result<String, Error> {
        if self.fault == "no console" { Err(Error::unknown("unknown verb")) } else { Ok(String::new()) }
    }
}

/// Runs the driver contract check on a fake driver with this fault. Returns whether it passed, the rules that failed,
/// and the number of machines left behind.
async fn check(fault: &'static str, stop_after: Duration) -> (bool, Vec<&'static str>, usize) {
    let cloud = Arc::new(Cloud { fault, ..Cloud::default() });
    let driver = Driver { backend: cloud.clone(), ..Driver::program(Path::new("unused"), Vec::new()) };
    let mut broken = Vec::new();
    let mut report = |step: Step| broken.extend(step.problem.map(|_| step.rule));
    let passed = run_until(&driver, &Options::default(), tokio::time::sleep(stop_after), &mut report).await;
    let left = cloud.machines.lock().await.len();
    (passed, broken, left)
}

#[tokio::test(start_paused = true)]
async fn each_broken_rule_is_named_and_machines_are_deleted() {
    let day = Duration::from_secs(86_400);
    assert_eq!(check("none", day).await, (true, Vec::new(), 0));
    let rows = [
        ("no shapes", "describe returns", 0),
        ("cannot list", "list is empty", 0),
        ("rejects unknown tokens", "delete of an unknown token", 0),
        ("races", "two concurrent creates", 0),
        ("hangs", "two concurrent creates", 0),
        ("forgets", "a repeated create", 0),
        ("lists nothing", "list returns the machine", 0),
        ("drops tags", "list returns the machine", 0),
        ("never boots", "get reports running", 0),
        ("no console", "console", 0),
        ("never deletes", "delete ends", 1),
        ("get fails when gone", "get reports gone", 0),
        ("lists deleted", "list omits", 1),
        ("deletes only once", "a repeated delete", 0),
        ("needs an id", "delete finds a new machine", 0),
    ];
    for (fault, rule, expected_left) in rows {
        let (passed, broken, left) = check(fault, day).await;
        assert!(
            !passed && broken[0].starts_with(rule) && left == expected_left,
            "{fault}: {broken:?}, {left}"
        );
        assert!(left == 0 || broken[1] == "nothing is left behind", "{fault}: {broken:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_check_deletes_its_machine() {
    assert_eq!(check("hangs", Duration::from_secs(1)).await, (false, Vec::new(), 0));
}
