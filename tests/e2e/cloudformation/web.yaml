# Scalars have the "wrong" type on purpose (the date, Cpu, Port, HttpCode, REVISION): CloudFormation converts them.
# The service names none of the listener, the rule and the policy that it needs.
AWSTemplateFormatVersion: 2010-09-09
Parameters:
  Port: {Type: Number}
  ExitCode: {Type: String, Default: ''}
Conditions:
  Crashes: !Not [!Equals [!Ref ExitCode, '']]
Resources:
  Cluster:
    Type: AWS::ECS::Cluster
  Token:
    Type: AWS::SecretsManager::Secret
    Properties:
      GenerateSecretString: {SecretStringTemplate: '{"user": "shop"}', GenerateStringKey: password}
  Role:
    Type: AWS::IAM::Role
    Properties:
      AssumeRolePolicyDocument:
        Version: 2012-10-17
        Statement: [{Effect: Allow, Action: 'sts:AssumeRole', Principal: {Service: ecs-tasks.amazonaws.com}}]
  Policy:
    Type: AWS::IAM::Policy
    Properties:
      PolicyName: token
      Roles: [!Ref Role]
      PolicyDocument:
        Statement: [{Effect: Allow, Action: 'secretsmanager:GetSecretValue', Resource: !Ref Token}]
  Firewall:
    Type: AWS::EC2::SecurityGroup
    Properties:
      GroupDescription: !Join [' ', [Traffic of, !Ref 'AWS::StackName']]
      SecurityGroupIngress: [{IpProtocol: tcp, FromPort: !Ref Port, ToPort: !Ref Port, CidrIp: 0.0.0.0/0}]
  Inside:
    Type: AWS::EC2::SecurityGroupIngress
    Properties: {GroupId: !GetAtt [Firewall, GroupId], SourceSecurityGroupId: !Ref Firewall, IpProtocol: -1}
  Balancer:
    Type: AWS::ElasticLoadBalancingV2::LoadBalancer
    Properties:
      SecurityGroups: [!Ref Firewall]
  Targets:
    Type: AWS::ElasticLoadBalancingV2::TargetGroup
    Properties: {VpcId: !GetAtt Firewall.VpcId, TargetType: ip, Protocol: HTTP, Port: '8080', Matcher: {HttpCode: 200}}
  Listener:
    Type: AWS::ElasticLoadBalancingV2::Listener
    Properties:
      LoadBalancerArn: !Ref Balancer
      Protocol: HTTP
      Port: !Ref Port
      DefaultActions: [{Type: forward, TargetGroupArn: !Ref Targets}]
  Definition:
    Type: AWS::ECS::TaskDefinition
    Properties:
      RequiresCompatibilities: [FARGATE]
      NetworkMode: awsvpc
      Cpu: 256
      Memory: 512
      ExecutionRoleArn: !GetAtt Role.Arn
      ContainerDefinitions:
        - Name: web
          Image: berth-app:1
          PortMappings: [{ContainerPort: 8080}]
          Secrets: [{Name: TASK_USER, ValueFrom: !Sub '${Token}:user::'}]
          Environment:
            - {Name: REVISION, Value: 7}
            - {Name: LOG_LINES, Value: 2}
            - !If [Crashes, {Name: EXIT_CODE, Value: !Ref ExitCode}, !Ref 'AWS::NoValue']
  Service:
    Type: AWS::ECS::Service
    Properties:
      Cluster: !Ref Cluster
      TaskDefinition: !Ref Definition
      LaunchType: FARGATE
      HealthCheckGracePeriodSeconds: 120
      NetworkConfiguration:
        AwsvpcConfiguration: {Subnets: [subnet-1], SecurityGroups: [!Ref Firewall]}
      LoadBalancers: [{TargetGroupArn: !Ref Targets, ContainerName: web, ContainerPort: 8080}]
