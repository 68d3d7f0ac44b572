// The ECS patterns, with the feature flags of a new CDK project. Only one acknowledgement is specific to Berth.
//   -c revision=first    the image's build argument, which its responses show
//   -c revision=second   the same, and Web starts slowly
//   -c revision=broken   Web's image does not exist, and the container of Hosts crashes
const path = require('node:path');
const cdk = require('aws-cdk-lib');
const flags = require('aws-cdk-lib/recommended-feature-flags.json');

const { aws_ec2: ec2, aws_ecs: ecs, aws_ecs_patterns: patterns } = cdk;
const app = new cdk.App({ context: flags });
const revision = app.node.tryGetContext('revision') ?? 'first';
const isBroken = revision === 'broken';
const env = { account: process.env.CDK_DEFAULT_ACCOUNT, region: process.env.CDK_DEFAULT_REGION };

function image() {
  const buildArgs = { NAME: isBroken ? 'second' : revision };
  return ecs.ContainerImage.fromAsset(path.join(__dirname, 'image'), { buildArgs });
}

function publish(stack, pattern) {
  new cdk.CfnOutput(stack, 'Url', { value: `http://${pattern.loadBalancer.loadBalancerDnsName}` });
  new cdk.CfnOutput(stack, 'ClusterName', { value: pattern.cluster.clusterName });
}

// A load-balanced Fargate service in a new VPC, with a secret, scaling, and a bucket that empties itself.
function web() {
  const stack = new cdk.Stack(app, 'Web', { env });
  const vpc = new ec2.Vpc(stack, 'Vpc', { maxAzs: 2 });
  const repository = new cdk.aws_ecr.Repository(stack, 'Empty', { removalPolicy: cdk.RemovalPolicy.DESTROY });
  const pattern = new patterns.ApplicationLoadBalancedFargateService(stack, 'Web', {
    vpc,
    minHealthyPercent: 100,
    healthCheckGracePeriod: cdk.Duration.minutes(5),
    taskImageOptions: {
      image: isBroken ? ecs.ContainerImage.fromEcrRepository(repository, 'missing') : image(),
      containerPort: 8080,
      environment: revision === 'first' ? {} : { START_DELAY_MS: '40000' },
      secrets: { TASK_TOKEN: ecs.Secret.fromSecretsManager(new cdk.aws_secretsmanager.Secret(stack, 'Token')) },
    },
  });
  pattern.service.autoScaleTaskCount({ maxCapacity: 3 }).scaleOnCpuUtilization('Cpu', { targetUtilizationPercent: 90 });
  const bucket = new cdk.aws_s3.Bucket(stack, 'Files', { autoDeleteObjects: true, removalPolicy: cdk.RemovalPolicy.DESTROY });
  new cdk.CfnOutput(stack, 'Bucket', { value: bucket.bucketName });
  new cdk.CfnOutput(stack, 'DefaultGroup', { value: vpc.vpcDefaultSecurityGroup });
  publish(stack, pattern);
  return vpc;
}

// A load-balanced EC2 service on hosts of its own, in the VPC of another stack.
function hosts(vpc) {
  const stack = new cdk.Stack(app, 'Hosts', { env });
  const cluster = new ecs.Cluster(stack, 'Cluster', { vpc });
  const instanceType = new ec2.InstanceType('t3.small');
  cluster.addCapacity('Fixed', { instanceType });
  const machineImage = ecs.EcsOptimizedImage.amazonLinux2023();
  const autoScalingGroup = new cdk.aws_autoscaling.AutoScalingGroup(stack, 'Elastic', { vpc, instanceType, machineImage, minCapacity: 0, maxCapacity: 1 });
  cluster.addAsgCapacityProvider(new ecs.AsgCapacityProvider(stack, 'Provider', { autoScalingGroup }));
  const pattern = new patterns.ApplicationLoadBalancedEc2Service(stack, 'Web', {
    cluster,
    memoryLimitMiB: 64,
    minHealthyPercent: 100,
    circuitBreaker: { rollback: true },
    taskImageOptions: { image: image(), containerPort: 8080, environment: isBroken ? { LOG_LINES: '3', EXIT_CODE: '7' } : {} },
  });
  publish(stack, pattern);
}

// In the default VPC: a service that reaches another through Service Connect, and a scheduled task.
function mesh() {
  const stack = new cdk.Stack(app, 'Mesh', { env });
  const vpc = ec2.Vpc.fromLookup(stack, 'Vpc', { isDefault: true });
  cdk.Validations.of(stack).acknowledge({ id: 'CloudFormation-Validate::E1151', reason: "The default VPC's id is longer than AWS's" });
  const cluster = new ecs.Cluster(stack, 'Cluster', { vpc, defaultCloudMapNamespace: { name: 'mesh.local', useForServiceConnect: true } });
  const taskDefinition = new ecs.FargateTaskDefinition(stack, 'ApiTask');
  taskDefinition.addContainer('api', { image: image(), environment: { TASK_NAME: 'api' }, portMappings: [{ name: 'http', containerPort: 8080 }] });
  const api = new ecs.FargateService(stack, 'Api', {
    cluster,
    taskDefinition,
    assignPublicIp: true,
    minHealthyPercent: 100,
    serviceConnectConfiguration: { services: [{ portMappingName: 'http', dnsName: 'api', port: 80 }] },
  });
  const front = new patterns.ApplicationLoadBalancedFargateService(stack, 'Front', {
    cluster,
    assignPublicIp: true,
    minHealthyPercent: 100,
    taskImageOptions: { image: image(), containerPort: 8080, environment: { API: 'http://api:80' } },
  });
  front.service.enableServiceConnect();
  api.connections.allowFrom(front.service, ec2.Port.tcp(8080));
  new patterns.ScheduledFargateTask(stack, 'Job', {
    cluster,
    schedule: cdk.aws_applicationautoscaling.Schedule.rate(cdk.Duration.minutes(1)),
    subnetSelection: { subnetType: ec2.SubnetType.PUBLIC },
    scheduledFargateTaskImageOptions: { image: image(), environment: { EXIT_CODE: '0' } },
  });
  publish(stack, front);
}

hosts(web());
mesh();
