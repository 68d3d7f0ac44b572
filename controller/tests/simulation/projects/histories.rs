//! Random histories of a project: good and broken releases, changes by hand and rollbacks, while leaders crash. The oracles are
//! in [`oracles`], and look only at the host's containers and at the API's responses.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use self::oracles::Seen;
use super::files::{Files, image};
use super::shop::Shop;
use crate::agent::registry::{FAILING_COMMAND, MISSING_IMAGE};
use crate::agent::version::Version;
use crate::world::{World, scenario};

mod oracles;

/// The projects of one seed, which share the cost of the simulated time. Together they draw every action.
const PROJECTS: usize = 8;
const ACTIONS_PER_PROJECT: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    GoodVersion,
    SlowVersion,
    CrashingVersion,
    MissingImage,
    MistypedDatabase,
    MissingSecret,
    FailingJob,
    FailingCommand,
    ToggleSeed,
    ToggleCache,
    AddVolume,
    RenameSite,
    RenameSiteBadly,
    OnlyWorker,
    MoveTag,
    CopyTag,
    Hotfix,
    TwoCallers,
    SecondPush,
    RollBack,
}

const ACTIONS: [Action; 20] = [
    Action::GoodVersion,
    Action::SlowVersion,
    Action::CrashingVersion,
    Action::MissingImage,
    Action::MistypedDatabase,
    Action::MissingSecret,
    Action::FailingJob,
    Action::FailingCommand,
    Action::ToggleSeed,
    Action::ToggleCache,
    Action::AddVolume,
    Action::RenameSite,
    Action::RenameSiteBadly,
    Action::OnlyWorker,
    Action::MoveTag,
    Action::CopyTag,
    Action::Hotfix,
    Action::TwoCallers,
    Action::SecondPush,
    Action::RollBack,
];

/// How often each action, step and result was reached.
type Reached = RefCell<BTreeMap<String, usize>>;

struct History<'a> {
    world: &'a World,
    shop: &'a Shop,
    reached: &'a Reached,
    /// The files of the last successful deployment.
    files: Files,
    counter: Cell<u32>,
    /// What ran after each release that was the last of its action.
    after: BTreeMap<u64, Seen>,
    done: Vec<Action>,
}

#[test]
#[expect(clippy::print_stdout, reason = "the trace shows what the seed has reached")]
fn a_rollback_leaves_what_ran_and_a_failed_release_leaves_what_worked() {
    scenario(3, async |world| {
        let shop = Shop::with_registry(&world).await;
        let reached = Rc::new(Reached::default());
        let mut deck = Vec::new();
        let histories = (0..PROJECTS).map(|number| {
            let mut actions = Vec::from_iter((1..ACTIONS_PER_PROJECT).map(|_| draw(&world, &mut deck)));
            actions.push(Action::RollBack);
            History::new(&world, &shop, &reached, number).run(actions)
        });
        let histories = join_all(histories.collect::<Vec<_>>());
        let elections = async {
            for _ in 0..3 {
                sleep(Duration::from_millis(5_000 + world.entropy().below(40_000))).await;
                let leader = world.leader().await;
                world.crash(leader);
                sleep(Duration::from_secs(2)).await;
                world.restart(leader);
            }
        };
        tokio::join!(histories, elections);
        let reached = reached.borrow();
        println!("reached: {}", json!(*reached));
        for required in
            ["SUCCEEDED", "FAILED", "PREPARE CHECK", "MIGRATE AWAIT", "SWITCH DEPLOY", "a checked rollback"]
        {
            assert!(reached.contains_key(required), "no history has reached {required}");
        }
    });
}

/// Draws without replacement, so that one seed has every action.
fn draw(world: &World, deck: &mut Vec<Action>) -> Action {
    if deck.is_empty() {
        deck.extend(ACTIONS);
    }
    deck.swap_remove(world.entropy().below(deck.len() as u64) as usize)
}

impl<'a> History<'a> {
    fn new(world: &'a World, shop: &'a Shop, reached: &'a Reached, number: usize) -> Self {
        let mut files = Files::new(&format!("h{number}"));
        files.has_domain = world.choose(&[true, true, false]);
        files.has_seed = world.choose(&[true, false]);
        files.migration = world.choose(&[true, false]).then(|| image(Version::Migrates, 0));
        Self { world, shop, reached, files, counter: Cell::new(0), after: BTreeMap::new(), done: Vec::new() }
    }

    async fn run(mut self, actions: Vec<Action>) {
        Box::pin(self.deploy(self.files.clone(), None)).await;
        for action in actions {
            self.count(&format!("{action:?}"));
            self.done.push(action);
            Box::pin(self.act(action)).await;
        }
        self.check_no_job_was_stopped();
        for release in self.shop.ended(&self.files.project).await {
            self.count(release["status"].as_str().unwrap());
            for step in crate::api::items(&release["plan"]) {
                self.count(&format!(
                    "{} {}",
                    step["phase"].as_str().unwrap(),
                    step["action"].as_str().unwrap()
                ));
            }
        }
    }

    async fn act(&mut self, action: Action) {
        let mut files = self.next_version();
        let tag = self.unique();
        match action {
            Action::GoodVersion => files.release_command = self.world.choose(&[None, Some("migrate")]),
            Action::SlowVersion => files.site_image = image(Version::StartsSlowly, tag),
            Action::ToggleSeed => files.has_seed = !files.has_seed,
            Action::ToggleCache => files.has_cache = !files.has_cache,
            Action::AddVolume => files.worker_has_volume = true,
            Action::RenameSite => files.site = other_site(files.site),
            Action::CopyTag => files.site_image = format!("{}-copy{tag}", self.files.site_image),
            Action::OnlyWorker => return self.deploy(self.next_worker(), Some("worker")).await,
            Action::MoveTag => return self.move_tag().await,
            Action::Hotfix => return self.hotfix().await,
            Action::TwoCallers => return self.two_callers().await,
            Action::SecondPush => return self.second_push().await,
            Action::RollBack => return self.roll_back().await,
            Action::CrashingVersion
            | Action::MissingImage
            | Action::MistypedDatabase
            | Action::MissingSecret
            | Action::FailingJob
            | Action::FailingCommand
            | Action::RenameSiteBadly => return self.deploy_broken(action).await,
        }
        self.deploy(files, None).await;
    }

    async fn deploy(&mut self, files: Files, only: Option<&str>) {
        self.submit(files.request(only)).await;
        let (release, seen) = self.settle().await;
        self.check_success(&files, only, &release, &seen);
        self.files = files;
    }

    async fn deploy_broken(&mut self, action: Action) {
        let mut files = self.next_version();
        let tag = self.unique();
        match action {
            Action::MissingImage => files.site_image = format!("{MISSING_IMAGE}:{tag}"),
            Action::MistypedDatabase => files.db_image = format!("{MISSING_IMAGE}:{tag}"),
            Action::MissingSecret => files.worker_secret = Some("absent".to_owned()),
            Action::FailingJob => files.migration = Some(image(Version::FailsToMigrate, tag)),
            Action::FailingCommand => files.release_command = Some(FAILING_COMMAND),
            // Only a load balancer notices a loopback address.
            _ if files.has_domain && self.world.choose(&[true, false]) => {
                files.site_image = image(Version::ListensOnLoopback, tag)
            }
            _ => files.site_image = image(Version::ExitsAtOnce, tag),
        }
        if action == Action::RenameSiteBadly {
            files.site = other_site(self.see().await.site());
        }
        files.has_cache &= self.world.choose(&[true, false]);
        let is_undone = self.world.choose(&[true, false]);
        let mut request = files.request(None);
        request["options"]["rollback_on_failure"] = json!(is_undone);
        let before = self.see().await;
        let number = self.submit(request).await;
        let (_, after) = self.settle().await;
        let release = self.release(number).await;
        self.check_failure(action, &release, is_undone, (&before, &after));
    }

    async fn move_tag(&mut self) {
        self.shop.agent.move_tag(&self.files.worker_image);
        let mut request = self.files.request(Some("worker"));
        request["options"]["forced_services"] = json!([self.files.name("worker")]);
        self.submit(request).await;
        let (release, seen) = self.settle().await;
        self.check_success(&self.files, Some("worker"), &release, &seen);
    }

    /// Changes the site through the ECS API.
    async fn hotfix(&mut self) {
        let site = self.files.name(self.see().await.site());
        let change = json!({"service": site, "changes": {"environment": [{"name": "HOTFIX", "value": self.unique()}]}});
        self.shop.call("admin.ConfigureService", change).await.unwrap();
        self.until_steady().await;
    }

    /// One pipeline deploys the worker. Meanwhile another one deploys a broken database, and has that rolled back.
    async fn two_callers(&mut self) {
        let before = self.see().await;
        let good = self.next_worker();
        self.submit(good.request(Some("worker"))).await;
        sleep(Duration::from_millis(self.world.choose(&[0, 500, 3_000]))).await;
        let broken = Files { db_image: format!("{MISSING_IMAGE}:{}", self.unique()), ..good.clone() };
        let mut request = broken.request(Some("db"));
        request["options"]["rollback_on_failure"] = json!(true);
        self.submit(request).await;
        let (_, after) = self.settle().await;
        self.check_other_caller(&good, (&before, &after));
        self.files = good;
    }

    /// A second release comes while the first one's migration may be running.
    async fn second_push(&mut self) {
        self.files.migration = Some(image(Version::Migrates, self.unique()));
        self.submit(self.next_version().request(None)).await;
        sleep(Duration::from_millis(self.world.choose(&[500, 2_000]))).await;
        self.deploy(self.next_version(), None).await;
    }

    async fn roll_back(&mut self) {
        let releases = self.shop.ended(&self.files.project).await;
        let succeeded = releases.iter().filter(|release| release["status"] == "SUCCEEDED");
        let mut numbers = Vec::from_iter(succeeded.map(|release| release["number"].as_u64().unwrap()));
        numbers.push(0);
        let number = self.world.choose(&numbers);
        let request = json!({
            "project": self.files.project, "release": number, "client_token": self.unique(), "timeout_seconds": 150,
        });
        let before = self.see().await;
        let response = self.shop.call("admin.RollBackProject", request).await;
        let (release, after) = match &response {
            Ok(_) => self.settle().await,
            Err(_) => (Value::Null, self.see().await),
        };
        self.check_rollback(
            number,
            response.map(|response| (release, response["notes"].to_string())),
            (&before, &after),
        );
    }

    fn next_version(&self) -> Files {
        Files {
            site_image: image(Version::Good, self.unique()),
            migration: self.files.migration.as_ref().map(|_| image(Version::Migrates, self.unique())),
            ..self.next_worker()
        }
    }

    fn next_worker(&self) -> Files {
        Files { worker_image: image(Version::Good, self.unique()), ..self.files.clone() }
    }

    async fn submit(&self, mut request: Value) -> u64 {
        request["client_token"] = json!(self.unique());
        let response = self.shop.call("admin.DeployProject", request).await;
        response.unwrap_or_else(|refusal| panic!("{}: {refusal}", self.story()))["release"]["number"]
            .as_u64()
            .unwrap()
    }

    /// Waits until nothing happens any more. Returns the newest release, and what runs.
    async fn settle(&mut self) -> (Value, Seen) {
        self.shop.ended(&self.files.project).await;
        self.until_steady().await;
        let release = self.shop.ended(&self.files.project).await.pop().unwrap();
        let seen = self.see().await;
        self.after.entry(release["number"].as_u64().unwrap()).or_insert_with(|| seen.clone());
        (release, seen)
    }

    async fn release(&self, number: u64) -> Value {
        self.shop
            .ended(&self.files.project)
            .await
            .into_iter()
            .find(|release| release["number"] == number)
            .unwrap()
    }

    fn unique(&self) -> String {
        format!("{}v{}", self.files.project, self.counter.replace(self.counter.get() + 1))
    }

    fn count(&self, what: &str) {
        *self.reached.borrow_mut().entry(what.to_owned()).or_default() += 1;
    }

    fn story(&self) -> String {
        format!("{} after {:?}", self.files.project, self.done)
    }
}

fn other_site(site: &str) -> &'static str {
    if site == "web" { "front" } else { "web" }
}
