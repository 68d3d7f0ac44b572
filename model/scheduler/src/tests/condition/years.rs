//! Three years of a small team: ten builds and deployments a day, a schedule, certificates, backups and some failures.
//!
//! In the quick tier a month has two working days. `BERTH_MONTH_DAYS=30` runs the whole time.

#![expect(clippy::print_stderr, reason = "reports the figures of docs/reference/performance.md")]

use berth_planners::Policy;
use berth_state::command::Command;
use berth_state::fixture::service_key;
use berth_state::state::invariant;
use berth_types::core::digest::{Algorithm, Digest};
use berth_types::core::id::TaskDefinitionKey;
use berth_types::ecr::manifest::{Manifest, OCI_IMAGE};
use berth_types::ecr::{self, PutImage, Repository};
use berth_types::retention::{self, Reach};
use serde_json::json;

use super::site::{DAY, HOUR, MINUTE, Site};

const REPOSITORY: &str = "default/web";
const LAYER_BYTES: u64 = 10 << 20;

/// The size of the state, and that of the blobs that it keeps on each controller's disk.
fn sizes(site: &Site) -> (u64, u64) {
    assert_eq!(invariant::check(&site.state), Vec::<String>::new());
    (site.state.stored_bytes(), berth_state::blob::view::referenced(&site.state).values().sum())
}

fn with_repository(is_tagged: bool) -> Site {
    let mut site = Site::new();
    let resource_tags = is_tagged.then(|| (retention::TAG.to_owned(), String::new())).into_iter().collect();
    let mut repository = Repository::new(REPOSITORY, site.now);
    repository.resource_tags = resource_tags;
    site.commit(Command::from(ecr::Command::CreateRepository(Box::new(repository))));
    site
}

/// Does what `berth compose up --build` does after a change of the code and of a file in `configs`.
fn release(site: &mut Site, tag: &str) {
    let number = site.revision;
    let digest =
        |part: u64| Digest::new(Algorithm::Sha256, &[number, part, 0, 0].map(u64::to_be_bytes).concat());
    site.commit(Command::from(ecr::Command::AddLayer {
        repository: REPOSITORY.into(),
        digest: digest(1),
        size: LAYER_BYTES,
    }));
    let text = json!({"schemaVersion": 2, "mediaType": OCI_IMAGE, "layers": [], "config": {"mediaType": "a/b", "digest": digest(1).as_str(), "size": LAYER_BYTES}});
    let manifest = Manifest::parse(text.to_string().as_bytes(), None).unwrap();
    let put = PutImage {
        repository: REPOSITORY.into(),
        digest: digest(0),
        manifest,
        tag: Some(tag.into()),
        is_cached: false,
    };
    site.commit(Command::from(ecr::Command::PutImage(Box::new(put))));
    let name = format!("compose/web/settings-{number}");
    let secret = json!({
        "name": name, "suffix": "abcdef", "description": "", "key_id": "", "created_at": site.now, "changed_at": site.now,
        "versions": [], "generation": 1, "tags": {retention::TAG: "true"},
    });
    site.state.secrets.insert(name.clone(), serde_json::from_value(secret).unwrap());
    let image = format!("{}/{REPOSITORY}@{}", berth_state::ecr::view::aws_host(&site.state), digest(0));
    site.deploy(
        "web",
        json!({"image": image, "dockerOptions": {"files": [{"path": "/settings", "secretIds": [name]}]}}),
    );
}

/// Runs the planners and jobs that remove things.
fn tidy(site: &mut Site) {
    let (state, now) = (site.state.clone(), site.now);
    let repository = state.ecr.repositories.get(REPOSITORY).unwrap();
    let of_images = berth_planners::ecr::collect(repository, &state, now, 6 * HOUR)
        .into_iter()
        .chain(berth_planners::retention::builds(repository, &state, Reach::Routine));
    let others = berth_planners::retention::plan(&state, now)
        .commands
        .into_iter()
        .chain(berth_planners::ecs::reaper::plan(&state, now, &Policy::default()).commands);
    of_images.map(Command::from).chain(others).for_each(|command| site.commit(command));
}

fn work(site: &mut Site, days: u32) {
    for _ in 0..days {
        for _ in 0..10 {
            release(site, "latest");
            site.run(HOUR);
        }
        tidy(site);
        site.run(14 * HOUR);
        tidy(site);
    }
}

/// Plants a failure for some hours. The rest of that day is without deployments.
fn fail(site: &mut Site, number: u32) {
    let set = |site: &mut Site, is_broken: bool| {
        let text = |text| if is_broken { text } else { "" };
        match number % 6 {
            0 => site.power(site.database_host(), !is_broken),
            1 => site.store_error = text("access denied"),
            2 => site.crashing = text("web"),
            3 => site.fill(if is_broken { 99.0 } else { 50.0 }),
            4 => site.observed.controllers[2].reachable = !is_broken,
            _ => site.crashing = text("job"),
        }
    };
    set(site, true);
    site.run(7 * HOUR);
    set(site, false);
    site.run(17 * HOUR);
    site.expect(&[if number % 6 == 5 { "Warning: run" } else { "Failed: " }, "Resolved after"]);
}

#[test]
fn three_years_level_off_and_each_failure_is_one_message_and_one_recovery() {
    let days: u32 =
        std::env::var_os("BERTH_MONTH_DAYS").map_or(2, |text| text.to_str().unwrap().parse().unwrap());
    let (mut site, mut yearly) = (with_repository(true), Vec::new());
    site.schedule("rate(6 hours)", "");
    for month in 1..=36 {
        match month {
            14 => {
                site.schedule("rate(1 minute)", "");
                work(&mut site, days.div_ceil(3));
                site.schedule("rate(6 hours)", "");
                work(&mut site, days * 2 / 3);
            }
            17 => {
                site.issue(site.now.minus(59 * DAY));
                site.ca_error = "CAA forbids it";
                work(&mut site, 2 + days / 10);
                site.ca_error = "";
                work(&mut site, days);
                site.expect(&[
                    "Warning: the certificate of shop.example cannot be renewed: CAA",
                    "Resolved after",
                ]);
            }
            20 => {
                site.check(false);
                site.now = site.now.plus(10 * MINUTE);
                site.check(true);
                work(&mut site, days);
                site.expect(&["Resolved after 10m: the controllers were off or had no quorum"]);
            }
            _ => work(&mut site, days),
        }
        site.expect(&[]);
        if month % 12 == 0 {
            yearly.push(sizes(&site));
        }
        fail(&mut site, month);
    }
    // With short months, the histories of the service are full only in the second year.
    let ((first, first_blobs), (last, last_blobs)) = (yearly[usize::from(days < 30)], yearly[2]);
    assert!(
        last < first + first / 50 && last_blobs <= first_blobs && last_blobs < 11 * LAYER_BYTES,
        "{yearly:?}"
    );
    eprintln!("bytes of the state and of blobs after each year: {yearly:?}");
    assert!(site.state.task_definition(&TaskDefinitionKey { family: "job".into(), revision: 1 }).is_some());
    for revision in site.state.service(&service_key("web")).unwrap().records.revisions.values() {
        let definition =
            &site.state.task_definition(&revision.task_definition).expect("a rollback needs it").definition;
        let file = &definition.container_definitions[0].docker_options.as_ref().unwrap().files[0];
        assert!(site.state.secret(&file.secret_ids[0]).is_some());
    }
}

#[test]
fn the_builds_of_an_earlier_version_stay_until_the_operator_prunes() {
    let mut site = with_repository(false);
    let count = |site: &Site| site.state.ecr.repositories.get(REPOSITORY).unwrap().images.len();
    release(&mut site, "v1");
    site.run(DAY);
    work(&mut site, 2);
    assert_eq!(count(&site), 21);
    assert_eq!(
        berth_state::retention::view::items(&site.state, Reach::Prune, site.now)[0].reclaimable_bytes,
        16 * LAYER_BYTES
    );
    berth_planners::retention::prune(&site.state, site.now)
        .into_iter()
        .for_each(|command| site.commit(command));
    assert_eq!(count(&site), 5, "the tagged one, the current one, and three for rollbacks");
    work(&mut site, 2);
    assert_eq!(count(&site), 11);
}
