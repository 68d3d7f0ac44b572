//! Tests of how a missing image or secret shows in conditions and forecasts.

use berth_proto::scheduler::v1::ShortfallCause;
use berth_state::command::Command;
use berth_state::fixture::{CLUSTER, service_key};
use berth_types::ecs::service::obstacle::{ImageFault, Obstacle, ObstacleCause, UnavailableImage};
use berth_validation::placement::what_if::Question;
use serde_json::json;

use super::site::{MINUTE, Site};
use crate::what_if::{Usage, answer};

fn plant(site: &mut Site, service: &str, cause: ObstacleCause) {
    let key = service_key(service);
    let deployment = site.state.service(&key).unwrap().primary().unwrap().id;
    let obstacle = Obstacle { deployment, cause, detail: "the detail".to_owned() };
    site.commit(Command::SetObstacles(vec![(key, Some(obstacle))]));
}

fn image(reference: &str, fault: ImageFault) -> ObstacleCause {
    ObstacleCause::Image(UnavailableImage { reference: reference.to_owned(), login: None, host: None, fault })
}

pub(super) fn drop_image(site: &mut Site) {
    plant(site, "web", image("r.test/web:1", ImageFault::Gone));
}

pub(super) fn revoke_login(site: &mut Site) {
    plant(site, "web", image("r.test/web:1", ImageFault::Denied));
}

pub(super) fn delete_secret(site: &mut Site) {
    plant(site, "web", ObstacleCause::Secret { cure: "create the secret db".to_owned() });
}

pub(super) fn clear(site: &mut Site) {
    site.commit(Command::SetObstacles(vec![(service_key("web"), None)]));
}

#[test]
fn the_services_of_one_denied_login_share_a_message() {
    let mut site = Site::new();
    revoke_login(&mut site);
    plant(&mut site, "db", image("r.test/db:1", ImageFault::Denied));
    site.run(5 * MINUTE);
    let [message] = &site.chat[..] else { panic!("{:?}", site.chat) };
    assert!(message.contains("(and 1 more)") && message.contains("`berth image login r.test`"), "{message}");
}

#[test]
fn a_loss_is_not_survived_by_a_service_whose_image_the_other_hosts_cannot_get() {
    let mut site = Site::new();
    site.create("lone", 1, json!({}));
    site.run(MINUTE);
    let cause = |site: &Site| {
        let task = site.state.tasks_of(&service_key("lone")).find(|task| task.is_running()).unwrap();
        let question = Question::Without([task.instance].into());
        let forecast = answer(&site.state, &CLUSTER.into(), &question, &Usage::new(), site.now);
        forecast
            .shortfalls
            .iter()
            .find(|shortfall| shortfall.service == "lone")
            .map(|shortfall| shortfall.cause())
    };
    assert_eq!(cause(&site), None);
    plant(&mut site, "lone", image("r.test/lone:1", ImageFault::Gone));
    assert_eq!(cause(&site), Some(ShortfallCause::Image));
    site.deploy("lone", json!({}));
    site.run(5 * MINUTE);
    assert_eq!(cause(&site), None, "the obstacle was that of the earlier deployment");
}
