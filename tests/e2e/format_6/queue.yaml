# The recorded releases of format 6 have this file, so never change it.
name: queue
taskDefinitions:
  - family: worker
    cpu: 0.25 vCPU
    memory: 0.5 GB
    tags: [{key: team, value: shop}]
    containerDefinitions:
      - name: worker
        image: worker:2
        portMappings: [{containerPort: 9000}]
        healthCheck: {command: [CMD, "true"]}
services:
  - {serviceName: worker, taskDefinition: worker, desiredCount: 1}
secrets:
  - {name: queue/key, value: "key:2"}
