//! Tests of user data parsing, with the forms that people and tools write and with malformed or hostile input.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;

use super::*;

/// User data samples that each set the cluster to `prod`.
const FORMS: [&str; 24] = [
    "#!/bin/bash\necho ECS_CLUSTER=prod >> /etc/ecs/ecs.config",
    "#!/bin/bash\r\necho \"ECS_CLUSTER=prod\">>/etc/ecs/ecs.config;echo ECS_BACKEND_HOST= >> /etc/ecs/ecs.config;\r\n",
    "echo 'ECS_CLUSTER=prod' | sudo tee -a /etc/ecs/ecs.config 2>&1 # it's ECS_CLUSTER=other no more",
    "sudo echo ECS_CLUSTER='prod' 1>>/etc/ecs/ecs.config",
    "#!/bin/sh\n# echo ECS_CLUSTER=old >> /etc/ecs/ecs.config\n/bin/echo -e \"A=1\\nECS_CLUSTER=prod\\n\" > /etc/ecs/ecs.config",
    "#!/bin/bash\ncat <<'EOF' >> /etc/ecs/ecs.config\nECS_LOGLEVEL=debug\n#ECS_CLUSTER=old\nECS_CLUSTER=prod\nEOF\n",
    "  #!/bin/bash\n  NAME=prod\n  cat >/etc/ecs/ecs.config <<-EOT\n\tECS_CLUSTER=\"${NAME}\"\n\tEOT\n  yum update -y",
    "export A=pr; B=\"${A}od\"\n{ echo \"ECS_CLUSTER=$B\"; echo ECS_X=$(date \"+%s)\"); } >> /etc/ecs/ecs.config",
    "printf 'ECS_CLUSTER=%s\\n' prod >> /etc/ecs/ecs.config",
    "printf '%s\\n' A=1 ECS_CLUSTER=prod B=2 > /etc/ecs/ecs.config",
    "tee -a /etc/ecs/ecs.config <<< ECS_CLUSTER=prod",
    "sudo sh -c 'echo ECS_CLUSTER=prod >> /etc/ecs/ecs.config'",
    "echo \"Setting ECS_CLUSTER=prod...\"\ngrep -q ^ECS_CLUSTER=x f || echo ECS_CLUSTER=prod \\\n >> f",
    "docker run --name ecs-agent --env=ECS_CLUSTER=prod amazon/amazon-ecs-agent",
    "ECS_CLUSTER=prod\nMY_ECS_CLUSTER=x\n((size = 1 << 20))\necho ECS_CLUSTER=$ECS_CLUSTER >> f\necho OLD_ECS_CLUSTER=y",
    // The user data that the AWS CDK generates.
    "#!/bin/bash\necho ECS_CLUSTER=prod >> /etc/ecs/ecs.config\nsudo iptables --insert FORWARD 1 --in-interface docker+ \
     --jump DROP\nsudo service iptables save\necho ECS_AWSVPC_BLOCK_IMDS=true >> /etc/ecs/ecs.config",
    "#cloud-config\nwrite_files:\n  - path: /etc/ecs/ecs.config\n    permissions: 0644\n    content: |\n      ECS_CLUSTER=prod\n",
    "#cloud-config\nwrite_files:\n- {path: /etc/ecs/ecs.config, encoding: b64, content: RUNTX0NMVVNURVI9cHJvZAo=}",
    "#cloud-config\nwrite_files:\n- content: |\n    #!/bin/sh\n    ECS_CLUSTER=prod\n    echo ECS_CLUSTER=$ECS_CLUSTER >f\n",
    "#cloud-config\nruncmd:\n  - C=prod\n  - echo ECS_CLUSTER=$C >> /etc/ecs/ecs.config && ls *.txt",
    "#cloud-config\nbootcmd:\n  - [cloud-init-per, once, ecs, sh, -c, \"echo 'ECS_CLUSTER=prod' >> /etc/ecs/ecs.config\"]",
    "\n[settings.ecs]\ncluster = \"prod\"",
    "Content-Type: multipart/mixed; boundary=\"==B==\"\nMIME-Version: 1.0\n\n--==B==\nContent-Type: text/cloud-config\n\n\
     packages: [jq]\nruncmd: [ls]\n--==B==\nContent-Type: text/x-shellscript; charset=\"us-ascii\"\n#!/bin/bash\n\
     echo ECS_CLUSTER=prod >> /etc/ecs/ecs.config\n--==B==--\necho ECS_CLUSTER=epilogue",
    "MIME-Version: 1.0\nContent-Type: multipart/mixed;\n boundary=b\n\n--b\nContent-Transfer-Encoding: base64\n\n\
     ZWNobyBFQ1NfQ0xV\nU1RFUj1wcm9k\n--b--",
];

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn archive(boundary: &str, part: &str) -> String {
    format!(
        "Content-Type: multipart/mixed; boundary=\"{boundary}\"\n\n--{boundary}\n{part}\n--{boundary}--\n"
    )
}

fn cluster(user_data: impl AsRef<[u8]>) -> Result<Option<String>, Error> {
    settings(user_data.as_ref()).map(|settings| settings.cluster)
}

#[test]
fn the_cluster_is_found_in_every_common_form() {
    for form in FORMS {
        let expected = Ok(Some("prod".to_owned()));
        assert_eq!(cluster(form), expected, "{form}");
        assert_eq!(cluster(gzip(archive("outer", form).as_bytes())), expected, "{form}");
    }
    for form in ["", "#cloud-config\n", "#!/bin/sh\nyum update", "echo ECS_CLUSTER= >f", "[settings.kernel]"]
    {
        assert_eq!(cluster(form), Ok(None), "{form}");
    }
}

#[test]
fn the_attributes_are_found_in_every_common_form() {
    let forms = [
        r#"echo 'ECS_INSTANCE_ATTRIBUTES={"stack": "blue 2"}' >> /etc/ecs/ecs.config"#,
        r#"echo ECS_INSTANCE_ATTRIBUTES={\"stack\": \"blue 2\"} >> /etc/ecs/ecs.config"#,
        r#"N=2; echo "ECS_INSTANCE_ATTRIBUTES={\"stack\":\"blue $N\"}" >> /etc/ecs/ecs.config"#,
        "cat <<EOF >> /etc/ecs/ecs.config\nECS_INSTANCE_ATTRIBUTES='{\"stack\": \"blue 2\"}'\nEOF",
        "[settings.ecs.instance-attributes]\nstack = \"blue 2\"",
    ];
    for form in forms {
        let expected = BTreeMap::from([("stack".to_owned(), "blue 2".to_owned())]);
        assert_eq!(settings(form.as_bytes()).map(|settings| settings.attributes), Ok(expected), "{form}");
    }
}

#[test]
fn a_value_is_never_guessed() {
    let rows = [
        ("echo ECS_CLUSTER=$(cat /etc/name) >> f", Error::Unknown(CLUSTER)),
        ("echo ECS_CLUSTER=prod-`hostname` >> f", Error::Unknown(CLUSTER)),
        ("echo ECS_CLUSTER=${CLUSTER:-prod} >> f", Error::Unknown(CLUSTER)),
        ("C=a; read C; echo ECS_CLUSTER=$C >> f", Error::Unknown(CLUSTER)),
        ("sed -i 's/ECS_CLUSTER=.*/ECS_CLUSTER=prod/' f", Error::Unknown(CLUSTER)),
        ("if x; then echo ECS_CLUSTER=a; else echo ECS_CLUSTER=b; fi > f", Error::Conflict(CLUSTER)),
        ("if x; then C=a; else C=b; fi; echo ECS_CLUSTER=$C > f", Error::Unknown(CLUSTER)),
        (r#"echo ECS_INSTANCE_ATTRIBUTES={"lost":"quotes"} >> f"#, Error::Attributes),
        ("[settings.ecs]\ncluster = prod", Error::Format("Bottlerocket TOML")),
        ("#cloud-config\nruncmd: [echo ECS_CLUSTER=a", Error::Format("cloud-config YAML")),
        ("Content-Type: multipart/mixed; boundary=a\n\n--b\n", Error::Format("MIME")),
    ];
    for (form, expected) in rows {
        assert_eq!(cluster(form), Err(expected), "{form}");
    }
}

#[test]
fn expansion_is_bounded() {
    let aliases = (1..30).map(|level| format!("- &a{level} [*a{0}, *a{0}]\n", level - 1));
    let doubled = (1..100).map(|level| format!("A{level}=$A{0}$A{0}\n", level - 1));
    let bombs = [
        gzip(&vec![b' '; 4 << 20]),
        (0..=MAX_DEPTH).fold(Vec::new(), |inner, _| gzip(&inner)),
        format!("A0=x\n{}", doubled.collect::<String>()).into_bytes(),
        format!("printf '%s{}' {}", "x".repeat(4_000), "a ".repeat(4_000)).into_bytes(),
        format!("#cloud-config\nruncmd:\n- &a0 ECS_\n{}", aliases.collect::<String>()).into_bytes(),
    ];
    for bomb in bombs {
        assert_eq!(cluster(&bomb), Err(Error::TooLarge));
    }
    for (start, nested) in [("", "$("), ("", "sh -c \""), ("runcmd: [ECS_, ", "["), ("settings.a = ", "[")] {
        assert!(!matches!(cluster(format!("{start}{}", nested.repeat(2_000))), Ok(Some(_))), "{nested}");
    }
}

proptest! {
    #[test]
    fn any_cluster_name_is_found_among_other_commands(
        name in "[a-zA-Z0-9_-]{1,40}",
        form in prop::sample::select(&FORMS[..4]),
        before in "(yum install -y jq\n|# it's\n|X=[$]\\(date\\)\n|echo \"a;b\" > f\n|cat <<E\n'\nE\n){0,6}",
    ) {
        prop_assert_eq!(cluster(format!("{before}{}", form.replace("prod", &name))), Ok(Some(name)));
    }

    #[test]
    fn a_damaged_form_is_read_or_rejected(
        form in prop::sample::select(&FORMS[..]),
        at in any::<prop::sample::Index>(),
        removed in 0..8_usize,
        inserted in "[\"'`$(){}<>\\\\\n#&|;=é -]{0,4}",
    ) {
        let mut bytes = form.as_bytes().to_vec();
        let at = at.index(bytes.len());
        bytes.splice(at..bytes.len().min(at + removed), inserted.bytes());
        crate::fuzz::user_data(&bytes);
    }
}
