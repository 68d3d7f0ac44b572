//! Fuzzes the manifests that `DeployProject` reads: any text is either rejected, or can be kept as a release.
#![no_main]

use berth_proto::admin::v1::DeployProjectRequest;
use berth_release::content;
use libfuzzer_sys::fuzz_target;

// Remove libFuzzer's panic hook, which would abort on a YAML library panic that the reader catches.
fuzz_target!(init: drop(std::panic::take_hook()), |text: &str| {
    let request =
        DeployProjectRequest { project: "shop".to_owned(), manifest: text.to_owned(), ..Default::default() };
    let Ok(desired) = content::read(request, 10) else { return };
    let kept = content::whole(&desired, &Default::default(), &[]);
    assert!(desired.content.services.iter().all(|service| kept.services.contains(service)));
});
