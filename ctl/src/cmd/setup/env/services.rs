//! The variables that set the endpoint of one AWS service.

use clap::builder::PossibleValuesParser;

pub(super) const ALL: &str = "all";

/// Berth's services: botocore's name, and the service ID in the name of its variable.
const SERVICES: [(&str, &str); 24] = [
    ("acm", "ACM"),
    ("application-autoscaling", "APPLICATION_AUTO_SCALING"),
    ("autoscaling", "AUTO_SCALING"),
    ("cloudformation", "CLOUDFORMATION"),
    ("cloudtrail", "CLOUDTRAIL"),
    ("cloudwatch", "CLOUDWATCH"),
    ("codedeploy", "CODEDEPLOY"),
    ("ec2", "EC2"),
    ("ecr", "ECR"),
    ("ecs", "ECS"),
    ("elb", "ELASTIC_LOAD_BALANCING"),
    ("elbv2", "ELASTIC_LOAD_BALANCING_V2"),
    ("events", "EVENTBRIDGE"),
    ("guardduty", "GUARDDUTY"),
    ("iam", "IAM"),
    ("logs", "CLOUDWATCH_LOGS"),
    ("route53", "ROUTE_53"),
    ("s3", "S3"),
    ("scheduler", "SCHEDULER"),
    ("secretsmanager", "SECRETS_MANAGER"),
    ("servicediscovery", "SERVICEDISCOVERY"),
    ("sns", "SNS"),
    ("ssm", "SSM"),
    ("sts", "STS"),
];

pub(super) fn parser() -> PossibleValuesParser {
    PossibleValuesParser::new([ALL].into_iter().chain(SERVICES.map(|(name, _)| name)))
}

/// Returns the names of the variables of the chosen services.
pub(super) fn variables(chosen: &[String]) -> Vec<String> {
    let is_chosen = |name: &str| chosen.iter().any(|one| one == name || one == ALL);
    SERVICES
        .iter()
        .filter(|(name, _)| is_chosen(name))
        .map(|(_, id)| format!("AWS_ENDPOINT_URL_{id}"))
        .collect()
}
