//! Tests of the CloudFormation templates that Copilot manifests produce.

use proptest::prelude::*;

use super::*;

const WEB: &str = r"
name: web
type: Load Balanced Web Service
image: {build: web/Dockerfile, port: 8080}
http:
  path: shop
  healthcheck: {path: healthz, grace_period: 10s}
  additional_rules: [{path: /, target_container: nginx, alias: [a.example.com]}]
nlb: {port: 53/tcp_udp}
count: {range: 2-10, cpu_percentage: 70, requests: {value: 100, cooldown: {out: 1m30s}}}
command: serve --title 'a b'
env_file: web.env
variables: {VERSION: 1.10, ENV: '${COPILOT_ENVIRONMENT_NAME} \${KEPT} ${AWS::Region}', DB: {from_cfn: db}, OLD: x}
secrets: {A: /shop/a, B: {secretsmanager: 'db:password::'}}
sidecars: {nginx: {image: nginx, port: 80}}
network: {connect: true}
publish: {topics: [{name: new-order}]}
observability: {tracing: awsxray}
taskdef_overrides:
  - {path: 'ContainerDefinitions[0].Ulimits[-]', value: {Name: nofile, SoftLimit: 1, HardLimit: 2}}
  - {path: 'ContainerDefinitions[0].User', value: !Join ['-', [!Ref AppName, !Ref LogGroup]]}
environments:
  prod:
    image: {location: 'web:${TAG}'}
    count: {spot: 3}
    variables: {OLD: y}
    network: {vpc: {security_groups: '${GROUPS}'}}
  other: {cpu: '${UNSET}'}
";

fn read_in(name: &str, shared: Option<&str>, text: &str) -> Result<Workload, Vec<String>> {
    let variables = [("TAG", "7"), ("GROUPS", r#"["sg-1", "sg-2"]"#)]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
    let read = |_: &str| Ok("# no\nFILE=a=b\nOLD=file\n".to_owned());
    let target = Target { application: "shop", environment: name, variables: &variables, read: &read };
    workload(text, target, &environment(shared, target)?)
}

fn properties<'a>(workload: &'a Workload, id: &str) -> &'a Value {
    &workload.template["Resources"][id]["Properties"]
}

fn variable<'a>(container: &'a Value, name: &str) -> &'a Value {
    &container["Environment"].as_array().unwrap().iter().find(|one| one["Name"] == name).unwrap()["Value"]
}

#[test]
fn a_web_service_is_read_as_copilot_reads_it() {
    let web = read_in("test", None, WEB).unwrap();
    let main = &properties(&web, "TaskDefinition")["ContainerDefinitions"][0];
    assert_eq!(variable(main, "VERSION"), "1.10");
    assert_eq!(variable(main, "ENV"), "test ${KEPT} ${AWS::Region}");
    assert_eq!((variable(main, "FILE"), variable(main, "OLD")), (&json!("a=b"), &json!("x")));
    assert_eq!(variable(main, "DB"), &json!({"Fn::ImportValue": "db"}));
    assert_eq!(variable(main, "COPILOT_SERVICE_DISCOVERY_ENDPOINT"), "test.shop.local");
    assert_eq!(main["Command"], json!(["serve", "--title", "a b"]));
    assert_eq!(main["Ulimits"][0]["HardLimit"], "2");
    assert_eq!(main["PortMappings"].as_array().unwrap().len(), 3);
    assert_eq!((web.builds[0].context.to_str(), web.range), (Some("web"), Some((2, 10))));
    assert_eq!(
        properties(&web, "HTTPRule0")["Conditions"][0]["PathPatternConfig"]["Values"],
        json!(["/shop", "/shop/*"])
    );
    assert!(web.priorities[0].1 < web.priorities[1].1, "the longer path comes first");
    let service = properties(&web, "Service");
    assert_eq!(
        service["LoadBalancers"][1],
        json!({"TargetGroupArn": {"Ref": "TargetGroup1"}, "ContainerName": "nginx", "ContainerPort": 80})
    );
    assert_eq!(service["HealthCheckGracePeriodSeconds"], 10);
    assert_eq!(service["ServiceConnectConfiguration"]["Services"][0]["PortName"], "tcp-8080");
    assert_eq!(
        properties(&web, "RequestsScaling")["TargetTrackingScalingPolicyConfiguration"]["ScaleOutCooldown"],
        90
    );
    assert!(properties(&web, "ExecutionRole").to_string().contains("secret:db-??????"));
    assert_eq!(web.notes.len(), 2, "{:?}", web.notes);
    assert_eq!(web.notes[1], "`observability` has no effect");
}

#[test]
fn an_environment_overrides_fields_and_drops_their_alternatives() {
    let web = read_in("prod", Some("http: {public: {certificates: [a]}}"), WEB).unwrap();
    let main = &properties(&web, "TaskDefinition")["ContainerDefinitions"][0];
    assert_eq!(
        (&main["Image"], variable(main, "OLD"), variable(main, "VERSION")),
        (&json!("web:7"), &json!("y"), &json!("1.10"))
    );
    assert!(web.builds.is_empty() && web.range.is_none());
    let service = properties(&web, "Service");
    assert_eq!(
        (&service["DesiredCount"], &service["CapacityProviderStrategy"][0]["CapacityProvider"]),
        (&json!(3), &json!("FARGATE_SPOT"))
    );
    assert_eq!(service["NetworkConfiguration"]["AwsvpcConfiguration"]["SecurityGroups"][2], "sg-2");
    assert_eq!(properties(&web, "HTTPRule0")["Actions"][0]["Type"], "redirect");
    assert_eq!(properties(&web, "HTTPSRule0")["Actions"][0]["Type"], "forward");
}

#[test]
fn unsupported_fields_are_rejected_together_with_all_other_errors() {
    let rows = [
        ("Worker Service", "subscribe: {topics: [{name: a, service: b}]}", "`subscribe` is not supported"),
        (
            "Backend Service",
            "storage: {volumes: {data: {path: /d, efs: true}}}",
            "`storage.volumes.data.efs` needs an `id`",
        ),
        (
            "Backend Service",
            "http: {path: /, target_port: 80, redirect_to_https: true}",
            "needs `certificates`",
        ),
        ("Backend Service", "http: {path: /}", "`http.target_port` is missing"),
        ("Backend Service", "count: {range: 1-2, requests: 5}", "`count.requests` needs `http`"),
        ("Backend Service", "count: {range: 3-2}", "`count.range` must be"),
        ("Backend Service", "platform: windows/x86_64", "`platform` must be one of"),
        ("Backend Service", "taskdef_overrides: [{path: 'Cpu.a[9]', value: 1}]", "is not a path"),
        ("Load Balanced Web Service", "http: false", "`http` cannot be false"),
        ("Scheduled Job", "on: {schedule: '1 2 3 4 5'}", "`on.schedule` must be"),
    ];
    for (kind, field, expected) in rows {
        let errors = read_in(
            "test",
            None,
            &format!("name: a\ntype: {kind}\nimage: {{location: a}}\ncpu: many\n{field}"),
        )
        .unwrap_err();
        assert!(errors.iter().any(|error| error.contains(expected)), "{field}: {errors:?}");
        assert!(errors.iter().any(|error| error.starts_with("`cpu` must be")), "{field}: {errors:?}");
    }
    for (shared, text, expected) in [
        (None, "name: a\ntype: Static Site", "is not supported"),
        (None, "name: ${UNSET}", "UNSET is not set"),
        (None, "name: a\ntype: Backend Service\nimage: {location: a}\ncpu: !Ref A", "single value"),
        (Some("cdn: true"), WEB, "CloudFront"),
    ] {
        let errors = read_in("test", shared, text).unwrap_err();
        assert!(errors[0].contains(expected), "{errors:?}");
    }
}

#[test]
fn schedules_are_converted_to_eventbridge_syntax() {
    for (schedule, expected) in [
        ("@weekly", Some("cron(0 0 ? * 1 *)")),
        ("@every 1h30m", Some("rate(90 minutes)")),
        ("@every 90s", None),
        ("0 9 * * 1-5/2,SAT", Some("cron(0 9 ? * 2-6/2,SAT *)")),
        ("*/5 * */2 * *", Some("cron(*/5 * */2 * ? *)")),
        ("rate(1 hour)", Some("rate(1 hour)")),
    ] {
        assert_eq!(job::expression(schedule).as_deref(), expected, "{schedule}");
    }
    let text = "name: a\ntype: Scheduled Job\nimage: {location: a}\non: {schedule: none}\ntimeout: 1m\nretries: 2\ncount: 3";
    let job = read_in("test", None, text).unwrap();
    assert_eq!(
        job.job,
        Some(Job { expression: None, timeout_s: 60, retries: 2, subnets: vec!["default".into()] })
    );
    assert_eq!(job.notes, ["`count` has no effect"]);
}

const ADDON: &str = "
Parameters: {App: {Type: String}, Group: {Type: String}}
Mappings: {All: {test: {Size: 1}}}
Resources: {Peers: {Type: 'AWS::EC2::SecurityGroup'}}
Outputs: {myS3PeersID: {Value: !Ref Peers}}";
const PATCHES: &str = "
- {op: replace, path: /Resources/TaskDefinition/Properties/ContainerDefinitions/0/Environment/1/Value, value: mine}
- {op: add, path: /Resources/TaskRole/Properties/ManagedPolicyArns/-, value: !Sub '${AppName}-${TargetGroup.Name}'}
- {op: add, path: /Resources/HTTPListenerRule1/Properties/Conditions/0/HostHeaderConfig/Values/0, value: b}
- {op: replace, path: /Resources/NLBListener/Properties/Port, value: 54}
- {op: remove, path: /Resources/LogGroup/Properties/RetentionInDays}
- {op: replace, path: /Resources/EnvControllerFunction/Properties/Runtime, value: nodejs}";

fn extended(addon: &str, text: &str) -> Result<Workload, String> {
    let (variables, read) = (&BTreeMap::new(), &|_: &str| Ok(String::new()));
    let target = Target { application: "shop", environment: "test", variables, read };
    let mut extensions = Extensions { patches: patches(text)?, ..Extensions::default() };
    extensions.addons.add("a.yml", ADDON)?;
    extensions.addons.add("b.yml", addon)?;
    extensions.addons.add("addons.parameters.yml", "Parameters: {Group: !Ref TargetGroup}")?;
    let mut web = read_in("test", None, WEB).unwrap();
    extensions.extend_workload(&mut web, target, &Environment::default())?;
    Ok(web)
}

#[test]
fn addons_and_patches_use_copilots_names_and_order() {
    let web = extended("Mappings: {All: {prod: {Size: 2}}}", PATCHES).unwrap();
    let main = &properties(&web, "TaskDefinition")["ContainerDefinitions"][0];
    let groups =
        &properties(&web, "Service")["NetworkConfiguration"]["AwsvpcConfiguration"]["SecurityGroups"];
    assert_eq!(variable(main, "MY_S3_PEERS_ID"), &groups[1]);
    assert_eq!(variable(main, "COPILOT_SERVICE_DISCOVERY_ENDPOINT"), "mine");
    assert_eq!(main["User"], json!({"Fn::Join": ["-", ["shop", {"Ref": "LogGroup"}]]}));
    assert_eq!(web.addons["Mappings"]["All"], json!({"prod": {"Size": 2}, "test": {"Size": 1}}));
    assert_eq!(
        properties(&web, ADDONS_STACK)["Parameters"],
        json!({"App": "shop", "Group": {"Ref": "TargetGroup0"}})
    );
    assert_eq!(
        properties(&web, "TaskRole")["ManagedPolicyArns"][0]["Fn::Sub"][1],
        json!({"AppName": "shop", "TargetGroup.Name": attribute("TargetGroup0", "Name")})
    );
    assert_eq!(
        properties(&web, "HTTPRule1")["Conditions"][0]["HostHeaderConfig"]["Values"],
        json!(["b", "a.example.com"])
    );
    assert_eq!(properties(&web, "Listener53")["Port"], 54);
    assert!(properties(&web, "LogGroup")["RetentionInDays"].is_null());
    assert!(web.notes[2].contains("EnvControllerFunction"), "{:?}", web.notes);
}

#[test]
fn addons_and_patches_that_cannot_be_obeyed_are_rejected() {
    for (addon, patch, expected) in [
        ("Resources: {Peers: {Type: Other}}", "", "defined differently"),
        ("Parameters: {Size: {Type: String}}", "", "Size needs a default"),
        ("", "- {op: move, path: /a}", "must be add, remove or replace"),
        ("", "- {op: remove, path: /Resources/Servce/Properties}", "does not create"),
        ("", "- {op: remove, path: /Resources/TaskRole/Properties/Policies/7}", "the list lacks"),
    ] {
        let error = extended(addon, patch).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn spellings_of_windows_and_of_older_versions_are_read() {
    let web =
        read_in("test", None, &WEB.replace("web/Dockerfile", r"web\Dockerfile").replace("10s", "7")).unwrap();
    assert_eq!(web.builds[0].context.to_str(), Some("web"));
    assert_eq!(properties(&web, "Service")["HealthCheckGracePeriodSeconds"], 7);
}

proptest! {
    #[test]
    fn any_edit_of_addons_or_patches_yields_a_template_or_an_error(
        start in 0..ADDON.len() + PATCHES.len(),
        length in 0..60_usize,
        value in prop::sample::select(vec!["", "[]", "{}", "/", "/-", "/0", "a", ", ", "\n"]),
    ) {
        let mut text = format!("{ADDON}\0{PATCHES}");
        text.replace_range(start..(start + length).min(text.len()), value);
        let (addon, patches) = text.split_once('\0').unwrap_or((&text, ""));
        match extended(addon, patches) {
            Ok(mut workload) => workload.set_image("web", "image", Some("ARM64")),
            Err(error) => prop_assert!(!error.is_empty()),
        }
    }

    #[test]
    fn any_edit_of_a_manifest_yields_a_template_or_an_error(
        start in 0..WEB.len(),
        length in 0..30_usize,
        value in prop::sample::select(vec!["", "[]", "{}", "[{}]", "a", "-1", "true", "${", "{a: [b]}", ": ", "\n"]),
    ) {
        let text = format!("{}{value}{}", &WEB[..start], &WEB[(start + length).min(WEB.len())..]);
        match read_in("prod", None, &text) {
            Ok(mut workload) => workload.set_image("web", "image", Some("ARM64")),
            Err(errors) => prop_assert!(!errors.is_empty()),
        }
    }
}
