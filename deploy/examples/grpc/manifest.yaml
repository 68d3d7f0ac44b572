name: notes
taskDefinitions:
  - family: notes
    containerDefinitions:
      - {name: app, image: "berth-app:1", memory: 64}
services:
  - {serviceName: notes, taskDefinition: notes, desiredCount: 1}
