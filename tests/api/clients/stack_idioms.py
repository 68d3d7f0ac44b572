"""Small versions of what public templates and CDK apps do."""

import base64
from typing import Any

import boto3
from berth import client
from oci import Index, Registry
from stack import cfn, create, delete, describe, events, fails, group, invalid, outputs, parameter, template, update

ec2, ecr, s3 = (client(name) for name in ("ec2", "ecr", "s3"))


def resource(kind: str, **properties: Any) -> dict[str, Any]:
    return {"Type": kind if kind.startswith("Custom::") else f"AWS::{kind}", "Properties": properties}


def shown(**values: Any) -> dict[str, Any]:
    return {"Outputs": {name: {"Value": value} for name, value in values.items()}}


def serverless_applications() -> None:
    sam = {"Transform": "AWS::Serverless-2016-10-31", "Globals": {"Function": {}}}
    create("managed", template({"SamCliSourceBucket": resource("S3::Bucket", BucketName="sam", VersioningConfiguration={"Status": "Enabled"})}, **sam))
    image = {"Image": {"Type": "AWS::SSM::Parameter::Value<AWS::EC2::Image::Id>"}}
    s3.put_object(Bucket="sam", Key="child", Body=template({"Logs": group()}, Parameters=image, **shown(Image={"Ref": "Image"})))
    given = {"Image": "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-6.1-x86_64"}
    child = resource("Serverless::Application", Location="s3://sam/child", Parameters=given, Tags={"team": "web"})
    found = outputs(create("sam", template({"Child": child}, **sam, **shown(Child={"Ref": "Child"}, Image={"Fn::GetAtt": "Child.Outputs.Image"}))))
    assert found["Image"].startswith("ami-") and describe(found["Child"])["Tags"] == [{"Key": "team", "Value": "web"}]
    for text, wrong in {
        "It: The resource type AWS::Serverless::Function": resource("Serverless::Function"),
        "It: The Serverless Application Repository": resource("Serverless::Application", Location={"ApplicationId": "a"}),
    }.items():
        invalid(text, cfn.create_stack, StackName="wrong", TemplateBody=template({"It": wrong}, **sam))


def output_values() -> None:
    def body(version: str, name: str = "/s/version") -> str:
        resources = {"Version": parameter("/s/version", version), "Topic": resource("SNS::Topic", DisplayName=version)}
        return template(resources, **shown(Plain="v{{resolve:ssm:" + name + "}} " + secure, Name={"Fn::GetAtt": "Topic.DisplayName"}))

    secure = "{{resolve:ssm-secure:/s/version}}"
    assert outputs(create("outputs", body("1"))) == {"Plain": f"v1 {secure}", "Name": "1"}
    failed = update("outputs", body("2", "/none"), "UPDATE_ROLLBACK_COMPLETE")
    assert "/none}} cannot be resolved" in failed["StackStatusReason"] and outputs(failed)["Plain"].startswith("v1"), failed
    assert outputs(update("outputs", body("2"))) == {"Plain": f"v2 {secure}", "Name": "2"}
    secret = template({"It": resource("SecretsManager::Secret", SecretString="a")}, **shown(It={"Fn::GetAtt": "It.SecretString"}))
    invalid("no attribute SecretString", cfn.create_stack, StackName="wrong", TemplateBody=secret)


def repeated_rule() -> None:
    rule = {"IpProtocol": "tcp", "FromPort": 80, "ToPort": 80, "CidrIp": "10.0.0.0/8"}
    alone = {"Group": resource("EC2::SecurityGroup", GroupName="twice", GroupDescription="web", SecurityGroupIngress=[rule])}
    again, other = (resource("EC2::SecurityGroupIngress", GroupId={"Ref": "Group"}, **rule | {"ToPort": port}) for port in (80, 81))
    create("rules", template(alone | {"Again": again, "Other": other}))
    update("rules", template(alone | {"Renamed": other}), "UPDATE_ROLLBACK_COMPLETE")
    update("rules", template(alone))
    [found] = ec2.describe_security_groups(Filters=[{"Name": "group-name", "Values": ["twice"]}])["SecurityGroups"]
    assert [it["ToPort"] for it in found["IpPermissions"]] == [80], found


def loose_values() -> None:
    elb = "ElasticLoadBalancingV2::"
    actions = [{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": 204}}]
    no_tls = [{"CertificateArn": {"Ref": "AWS::NoValue"}}]
    resources = {
        "Front": resource(elb + "LoadBalancer"),
        "Door": resource(elb + "Listener", LoadBalancerArn={"Ref": "Front"}, Port=80, Protocol="HTTP", DefaultActions=actions, Certificates=no_tls),
        "Targets": resource(elb + "TargetGroup", name="loose", port=81, Protocol="HTTP", HealthyThresholdCount=""),
    }
    create("loose", template(resources))
    [found] = client("elbv2").describe_target_groups(Names=["loose"])["TargetGroups"]
    assert (found["Port"], found["HealthyThresholdCount"]) == (81, 5), found


def cluster_in_init_metadata() -> None:
    def body(*attributes: str) -> str:
        script = {"Fn::Base64": "#!/bin/sh\n/opt/aws/bin/cfn-init --resource Hosts"}
        config = {
            "files": {"/etc/ecs/ecs.config": {"content": {"Fn::Sub": "ECS_CLUSTER=${Cluster}\nECS_ENGINE_AUTH_DATA=hunter2"}}},
            "commands": {name: {"command": f"echo ECS_INSTANCE_ATTRIBUTES={name} >> /etc/ecs/ecs.config"} for name in attributes},
        }
        hosts = resource("EC2::LaunchTemplate", LaunchTemplateName="init", LaunchTemplateData={"UserData": script})
        more = {"Description": "AWS ignores this.", "Metadata": {"AWS::CloudFormation::Init": {"config": config}}}
        return template({"Cluster": resource("ECS::Cluster", ClusterName="init"), "Hosts": hosts | more})

    create("init", body())
    [version] = ec2.describe_launch_template_versions(LaunchTemplateName="init")["LaunchTemplateVersions"]
    script = base64.b64decode(version["LaunchTemplateData"]["UserData"]).decode()
    assert "\nECS_CLUSTER=init\n" in script and "hunter2" not in script, script
    assert "only ECS_CLUSTER" in str(events("init"))
    # The error shows that EC2 reads the appended lines.
    assert "must be a JSON object" in update("init", body("wrong"), "UPDATE_ROLLBACK_COMPLETE")["StackStatusReason"]


def names_without_ref() -> None:
    container = {"Name": "web", "Image": "web", "Memory": 8}
    scaled = {"ResourceId": "service/named/web", "ScalableDimension": "ecs:service:DesiredCount", "ServiceNamespace": "ecs"}
    resources = {
        "A": resource("ApplicationAutoScaling::ScalableTarget", MinCapacity=0, MaxCapacity=1, **scaled),
        "B": resource("ECS::Service", ServiceName="web", Cluster="named", TaskDefinition="family", DesiredCount=0),
        "C": resource("ECS::TaskDefinition", Family="family", ContainerDefinitions=[container]),
        "D": resource("ECS::Cluster", ClusterName="named", ServiceConnectDefaults={"Namespace": "mesh"}),
        "E": resource("ServiceDiscovery::HttpNamespace", Name="mesh"),
    }
    create("named", template(resources))
    delete("named")


def access_key() -> None:
    resources = {"User": resource("IAM::User"), "Key": resource("IAM::AccessKey", UserName={"Ref": "User"})}
    body = template(resources, **shown(Id={"Ref": "Key"}, Secret={"Fn::GetAtt": "Key.SecretAccessKey"}))
    key = outputs(create("key", body, Capabilities=["CAPABILITY_IAM"]))
    sts = boto3.client("sts", aws_access_key_id=key["Id"], aws_secret_access_key=key["Secret"])
    assert "user/key-User" in sts.get_caller_identity()["Arn"]
    delete("key")
    fails("InvalidClientTokenId", [], sts.get_caller_identity)


def image_copy() -> None:
    registry, index = Registry.of(ecr), Index("v1")
    for name in ("assets", "app"):
        ecr.create_repository(repositoryName=name)
    registry.push("assets", index, "hash")
    source, target = ({"Fn::Sub": "docker://${AWS::AccountId}.dkr.ecr.${AWS::Region}.${AWS::URLSuffix}/" + it} for it in ("assets:hash", "app"))
    for stack in ("copy", "again"):
        create(stack, template({"Copy": resource("Custom::CDKECRDeployment", SrcImage=source, DestImage=target)}))
    registry.pull("app", index, "latest")


def without_effect() -> None:
    cold = {"Status": "Enabled", "Transitions": [{"StorageClass": "GLACIER", "TransitionInDays": 30}]}
    resources = {
        "Cold": resource("S3::Bucket", LifecycleConfiguration={"Rules": [cold]}),
        "Flows": resource("EC2::FlowLog", ResourceType="VPC"),
        "Hook": resource("AutoScaling::LifecycleHook", LifecycleTransition="autoscaling:EC2_INSTANCE_TERMINATING"),
    }
    in_vpc = {"Fn::EachMemberIn": [{"Fn::ValueOfAll": ["AWS::EC2::Subnet::Id", "VpcId"]}, {"Fn::RefAll": "AWS::EC2::VPC::Id"}]}
    create("unused", template(resources, Rules={"InVpc": {"Assertions": [{"Assert": in_vpc}]}}))
    notes = {it["LogicalResourceId"]: it.get("ResourceStatusReason") for it in events("unused")}
    assert "no effect" in notes["Cold"] and "Not created" in notes["Flows"] and "Not created" in notes["Hook"], notes
    wrong = {
        "Dns": resource("EC2::DHCPOptions", DomainNameServers=["10.0.0.2"]),
        "Spread": resource("EC2::PlacementGroup", Strategy="spread"),
        "Custom": resource("CloudFormation::CustomResource", ServiceToken="arn", DomainName="a.test"),
    }
    fails("ValidationError", [f"{name}: " for name in wrong], cfn.create_stack, StackName="wrong", TemplateBody=template(wrong))


serverless_applications()
output_values()
repeated_rule()
loose_values()
cluster_in_init_metadata()
names_without_ref()
access_key()
image_copy()
without_effect()
