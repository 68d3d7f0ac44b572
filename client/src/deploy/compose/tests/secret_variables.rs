//! Tests which variables become secrets, and which ones `up` points out.

use super::{Target, mapped, read_for};

#[test]
fn a_listed_variable_leaves_the_task_definition_and_a_new_value_gets_a_new_secret() {
    let deploy = |password: &str| {
        mapped(&format!(
            "
x-berth: {{secret_variables: [PASSWORD, EMPTY]}}
services:
  db: {{image: a, environment: {{PASSWORD: {password}, EMPTY: '', MODE: fast}}}}
  web: {{image: a, environment: {{PASSWORD: {password}, OWN: own-value}}, x-berth: {{secret_variables: [OWN]}}}}"
        ))
    };
    let manifest = deploy("hunter22");
    let definitions = format!("{:?}", manifest.definitions);
    assert!(!definitions.contains("hunter22") && !definitions.contains("own-value"), "{definitions}");
    let db = &manifest.definitions[0].container_definitions[0];
    assert_eq!(Vec::from_iter(db.environment.iter().map(|variable| variable.name())), ["EMPTY", "MODE"]);
    let (_, value) = manifest.secrets.iter().find(|(name, _)| name == db.secrets[0].value_from()).unwrap();
    assert_eq!(value, "hunter22");
    assert_eq!(manifest.secrets.len(), 3);
    assert!(!manifest.notes.concat().contains("viewers"), "{:?}", manifest.notes);
    assert_eq!(deploy("hunter22").definitions, manifest.definitions);
    assert_ne!(deploy("hunter23").definitions[0], manifest.definitions[0]);
}

#[test]
fn a_list_that_would_leave_a_password_readable_is_an_error() {
    for (list, expected) in [("[DB_PASWORD]", "did you mean DB_PASSWORD?"), ("DB_PASSWORD", "must be a list")]
    {
        let service = "web: {image: a, environment: {DB_PASSWORD: x}";
        for yaml in [
            format!("services: {{{service}, x-berth: {{secret_variables: {list}}}}}}}"),
            format!("{{x-berth: {{secret_variables: {list}}}, services: {{{service}}}}}}}"),
        ] {
            let errors = read_for(&yaml, &Target::new("shop")).unwrap_err().concat();
            assert!(errors.contains(expected), "{yaml}: {errors}");
        }
    }
}

#[test]
fn what_looks_like_a_password_is_pointed_out_without_its_value() {
    for (variable, is_noted) in [
        ("POSTGRES_PASSWORD: s3cret", true),
        ("SECRET_KEY_BASE: s3cret", true),
        ("stripe_api_key: s3cret", true),
        ("DATABASE_URL: 'postgres://app:s3cret@db/app'", true),
        ("DSN: 'host=db password=hidden-value'", true),
        ("DATABASE_URL: 'postgres://app@db:5432/app'", false),
        ("POSTGRES_PASSWORD_FILE: /run/secrets/db", false),
        ("ALLOW_EMPTY_PASSWORD: 'yes'", false),
        ("RECAPTCHA_SITE_KEY: s3cret", false),
        ("TOKEN_LIFETIME: '3600'", false),
    ] {
        let notes = mapped(&format!(
            "services: {{web: {{image: a, environment: {{{variable}, H: hidden-value}}, x-berth: {{secret_variables: [H]}}}}}}"
        ))
        .notes
        .concat();
        assert_eq!(notes.contains("viewers can read"), is_noted, "{variable}: {notes}");
        assert!(!notes.contains("s3cret") && !notes.contains("hidden-value"), "{notes}");
    }
}

#[test]
fn a_command_that_repeats_a_secret_is_pointed_out() {
    let service = "image: a, environment: {PW: hunter22}, x-berth: {secret_variables: [PW]}";
    let notes =
        mapped(&format!("services: {{cache: {{{service}, command: serve --requirepass hunter22}}}}")).notes;
    assert!(notes.concat().contains("`command` contains the value of PW"), "{notes:?}");
}

#[test]
fn a_service_that_repeats_the_secret_of_another_is_pointed_out() {
    let notes = mapped(
        "
services:
  db: {image: a, environment: {PW: hunter22}, x-berth: {secret_variables: [PW]}}
  web: {image: a, environment: {LOGIN: app/hunter22}}",
    )
    .notes;
    assert!(notes.concat().contains("viewers can read LOGIN"), "{notes:?}");
}
