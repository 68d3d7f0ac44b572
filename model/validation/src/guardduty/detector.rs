//! Validates the operations on detectors.

use std::collections::BTreeMap;

use berth_proto::guardduty::v1 as pb;
use berth_state::command::Command;
use berth_state::guardduty::view::time_text;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::guardduty::Action;
use berth_types::guardduty::detector::{
    AGENT_MANAGEMENT, Detector, FREQUENCIES, Feature, RUNTIME_MONITORING, Settings,
};
use prost_types::value::Kind;
use serde_json::json;

use super::{bounds, document, one_of, parse_tags};
use crate::{Accepted, Admission, MaybeAccepted};

const S3: &str = "S3_DATA_EVENTS";
const MALWARE: &str = "EBS_MALWARE_PROTECTION";
const EKS_LOGS: &str = "EKS_AUDIT_LOGS";
const EKS_RUNTIME: &str = "EKS_RUNTIME_MONITORING";

/// Source: GuardDuty API, `DetectorFeature` and `FeatureAdditionalConfiguration`.
const FEATURES: &[&str] = &[
    RUNTIME_MONITORING,
    S3,
    MALWARE,
    EKS_LOGS,
    EKS_RUNTIME,
    "RDS_LOGIN_EVENTS",
    "LAMBDA_NETWORK_LOGS",
    "AI_PROTECTION",
    "AI_ANALYST",
];
const PARTS: &[&str] = &[AGENT_MANAGEMENT[0], AGENT_MANAGEMENT[1], "EKS_ADDON_MANAGEMENT", "RDS_DATA_RISK"];

/// Berth has buckets and volumes, so these would promise protection that it does not give. The other features are for
/// services that it does not have.
const UNSUPPORTED: [&str; 2] = [S3, MALWARE];

/// The features that `dataSources` can set, with the path of each switch.
const DATA_SOURCES: [(&str, &str); 3] = [
    (S3, "s3Logs.enable"),
    (EKS_LOGS, "kubernetes.auditLogs.enable"),
    (MALWARE, "malwareProtection.scanEc2InstanceWithFindings.ebsVolumes"),
];

const STATUSES: [&str; 2] = ["DISABLED", "ENABLED"];

/// Validates CreateDetector, and returns the detector's id.
pub fn create(
    request: &pb::CreateDetectorRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let client_token = request.client_token.clone().filter(|token| !token.is_empty());
    if let Some(known) = &view.guardduty.detector {
        if client_token.is_some() && known.client_token == client_token {
            return Ok((known.id.clone(), None));
        }
        return Err(ApiError::invalid(
            "The request is rejected because a detector already exists for the current account.",
        ));
    }
    if request.enable.is_none() {
        return Err(ApiError::invalid("enable is required."));
    }
    let frequency = request.finding_publishing_frequency.as_deref();
    let settings = settings(request.enable, frequency, &request.features, request.data_sources.as_ref())?;
    let monitoring = Feature { updated_at: admission.now, ..Feature::default() };
    let mut detector = Detector {
        id: format!("{:032x}", admission.ids.number()),
        frequency_minutes: FREQUENCIES[0].1,
        features: [(RUNTIME_MONITORING.to_owned(), monitoring)].into(),
        tags: parse_tags(&request.tags)?,
        client_token,
        created_at: admission.now,
        ..Detector::default()
    };
    detector.update(&settings, admission.now);
    Ok((detector.id.clone(), Some(Command::on_detector(&detector, Action::CreateDetector(detector.clone())))))
}

pub fn update(request: &pb::UpdateDetectorRequest, view: &State, _: &mut Admission) -> Accepted<()> {
    let detector = view.guardduty.detector(request.detector_id())?;
    let frequency = request.finding_publishing_frequency.as_deref();
    let settings = settings(request.enable, frequency, &request.features, request.data_sources.as_ref())?;
    Ok(((), Command::on_detector(detector, Action::UpdateDetector(settings))))
}

pub fn delete(request: &pb::DeleteDetectorRequest, view: &State, _: &mut Admission) -> Accepted<()> {
    Ok(((), Command::on_detector(view.guardduty.detector(request.detector_id())?, Action::DeleteDetector)))
}

pub fn list(request: &pb::ListDetectorsRequest, view: &State) -> Result<pb::ListDetectorsResponse, ApiError> {
    bounds(request.next_token(), request.max_results)?;
    Ok(pb::ListDetectorsResponse {
        detector_ids: view.guardduty.detector.iter().map(|it| it.id.clone()).collect(),
    })
}

pub fn get(request: &pb::GetDetectorRequest, view: &State) -> Result<pb::GetDetectorResponse, ApiError> {
    let detector = view.guardduty.detector(request.detector_id())?;
    let status = |is_enabled: bool| Some(STATUSES[usize::from(is_enabled)].to_owned());
    let part = |(name, is_enabled): &(String, bool)| pb::FeatureSetting {
        name: Some(name.clone()),
        status: status(*is_enabled),
    };
    let feature = |(name, feature): (&String, &Feature)| pb::Feature {
        name: Some(name.clone()),
        status: status(feature.is_enabled),
        additional_configuration: feature.parts.iter().map(part).collect(),
        updated_at: Some(feature.updated_at.to_message()),
    };
    let source = |feature: &str| json!({"status": status(detector.has(feature))});
    let sources = json!({
        "cloudTrail": source("CLOUD_TRAIL"), "dnsLogs": source("DNS_LOGS"), "flowLogs": source("FLOW_LOGS"),
        "s3Logs": source(S3), "kubernetes": {"auditLogs": source(EKS_LOGS)},
        "malwareProtection": {"scanEc2InstanceWithFindings": {"ebsVolumes": source(MALWARE)}},
    });
    let frequency = FREQUENCIES.iter().find(|(_, minutes)| *minutes == detector.frequency_minutes);
    let role =
        view.scope().role("/aws-service-role/guardduty.amazonaws.com/", "AWSServiceRoleForAmazonGuardDuty");
    Ok(pb::GetDetectorResponse {
        status: status(detector.is_enabled),
        service_role: Some(role),
        finding_publishing_frequency: frequency.map(|(name, _)| (*name).to_owned()),
        created_at: Some(time_text(detector.created_at)),
        updated_at: Some(time_text(detector.updated_at)),
        data_sources: Some(document(&sources)),
        features: detector.features.iter().map(feature).collect(),
        tags: detector.tags.clone(),
    })
}

fn settings(
    is_enabled: Option<bool>,
    frequency: Option<&str>,
    given: &[pb::Feature],
    sources: Option<&prost_types::Value>,
) -> Result<Settings, ApiError> {
    let frequency = frequency.map(|it| one_of("findingPublishingFrequency", it, &FREQUENCIES.map(|it| it.0)));
    let mut features = BTreeMap::new();
    for (name, path) in DATA_SOURCES {
        if let Some(value) = sources.and_then(|sources| path.split('.').try_fold(sources, member)) {
            features
                .insert(name.to_owned(), Feature { is_enabled: switch(path, value)?, ..Feature::default() });
        }
    }
    for feature in given {
        one_of("A feature's name", feature.name(), FEATURES)?;
        if features.insert(feature.name().to_owned(), parse_feature(feature)?).is_some() {
            return Err(ApiError::invalid(format!("The feature {} is specified twice.", feature.name())));
        }
    }
    let enables = |name: &str| features.get(name).is_some_and(|feature| feature.is_enabled);
    if let Some(name) = UNSUPPORTED.into_iter().find(|name| enables(name)) {
        return Err(ApiError::invalid(format!(
            "The feature {name} is not supported: Berth has only {RUNTIME_MONITORING}. Disable it, or leave it out."
        )));
    }
    if enables(RUNTIME_MONITORING) && enables(EKS_RUNTIME) {
        return Err(ApiError::invalid(format!(
            "{RUNTIME_MONITORING} and {EKS_RUNTIME} cannot both be enabled."
        )));
    }
    Ok(Settings {
        is_enabled,
        frequency_minutes: frequency.transpose()?.map(|index| FREQUENCIES[index].1),
        features,
    })
}

fn parse_feature(feature: &pb::Feature) -> Result<Feature, ApiError> {
    let is_enabled = |status: &str| one_of("status", status, &STATUSES).map(|index| index == 1);
    let mut parts: Vec<(String, bool)> = Vec::new();
    for part in &feature.additional_configuration {
        one_of("A name in additionalConfiguration", part.name(), PARTS)?;
        if parts.iter().any(|(name, _)| name == part.name()) {
            return Err(ApiError::invalid(format!("{} is specified twice.", part.name())));
        }
        parts.push((part.name().to_owned(), is_enabled(part.status())?));
    }
    Ok(Feature { is_enabled: is_enabled(feature.status())?, parts, ..Feature::default() })
}

/// Case is ignored, because CloudFormation passes a document on as the template spells it.
fn member<'a>(value: &'a prost_types::Value, name: &str) -> Option<&'a prost_types::Value> {
    let Some(Kind::StructValue(object)) = &value.kind else { return None };
    object.fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn switch(path: &str, value: &prost_types::Value) -> Result<bool, ApiError> {
    match &value.kind {
        Some(Kind::BoolValue(truth)) => Ok(*truth),
        Some(Kind::StringValue(text)) if text == "true" || text == "false" => Ok(text == "true"),
        _ => Err(ApiError::invalid(format!("dataSources.{path} must be true or false."))),
    }
}
