//! Benchmarks the IAM policy evaluator for a user with ten policies. Run by `make bench`; the results are only printed.

use std::hint::black_box;
use std::time::Instant;

use berth_types::iam::built_in;
use berth_types::iam::policy::{AttachedPolicy, Caller, Context, Policies, Request, evaluate};

/// Several of the largest built-in policies, with wildcards, conditions, variables and a `Deny`.
const POLICIES: [&str; 10] = [
    "AWSCodeDeployRoleForECS",
    "AmazonEC2ContainerRegistryPowerUser",
    "AmazonECSTaskExecutionRolePolicy",
    "AmazonECS_FullAccess",
    "AmazonSSMReadOnlyAccess",
    "BerthClusterDeployer",
    "CloudWatchAgentServerPolicy",
    "ElasticLoadBalancingReadOnly",
    "IAMReadOnlyAccess",
    "ReadOnlyAccess",
];
const ROUNDS: u32 = 100_000;

#[expect(clippy::print_stdout, clippy::disallowed_methods, reason = "a benchmark reads the clock and prints")]
fn main() {
    let attach = |name| {
        let document =
            built_in::get(name).and_then(|policy| policy.document()).expect("the policy is built in");
        AttachedPolicy { name, document }
    };
    let mut context = Context::default();
    context.set("aws:PrincipalTag/berth:cluster", "shop");
    context.set("aws:PrincipalTag/berth:region", "us-east-1");
    context.set("ecs:cluster", "arn:aws:ecs:us-east-1:000000000000:cluster/shop");
    let caller = Caller::User { arn: "arn:aws:iam::000000000000:user/ana" };
    for (action, resource) in [
        ("ecs:UpdateService", "arn:aws:ecs:us-east-1:000000000000:service/shop/web"),
        (
            "secretsmanager:GetSecretValue",
            "arn:aws:secretsmanager:us-east-1:000000000000:secret:shop/db-AbCdEf",
        ),
        ("iam:CreateUser", "arn:aws:iam::000000000000:user/bo"),
    ] {
        let request = Request { caller, action, resource, context: &context };
        let policies = Policies { identity: POLICIES.map(attach).into(), ..Policies::default() };
        let verdict = if evaluate(&request, &policies).is_allowed() { "allowed" } else { "denied" };
        let start = Instant::now();
        for _ in 0..ROUNDS {
            black_box(evaluate(black_box(&request), &policies));
        }
        let micros = start.elapsed().as_secs_f64() * 1e6 / f64::from(ROUNDS);
        println!("policy evaluation, 10 policies, {action} ({verdict}): {micros:.2} µs (target: under 20)");
    }
}
