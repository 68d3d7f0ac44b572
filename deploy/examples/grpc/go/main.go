// Deploys a service, follows it, and scales it from one task to two. See docs/reference/api.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"google.golang.org/protobuf/proto"

	"berth"
	adminv1 "berth/admin/v1"
	ecsv1 "berth/ecs/v1"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: go run . NAME IMAGE")
	}
	ctx, name, image := context.Background(), os.Args[1], os.Args[2]
	conn := must(berth.Connect(ctx))
	defer conn.Close()

	container := &ecsv1.ContainerDefinition{Name: proto.String("app"), Image: &image, Memory: proto.Int32(64)}
	must(ecsv1.NewTaskDefinitionsClient(conn).RegisterTaskDefinition(ctx,
		&ecsv1.RegisterTaskDefinitionRequest{Family: &name, ContainerDefinitions: []*ecsv1.ContainerDefinition{container}}))
	services := ecsv1.NewServicesClient(conn)
	must(services.CreateService(ctx, &ecsv1.CreateServiceRequest{ServiceName: &name, TaskDefinition: &name, DesiredCount: proto.Int32(1)}))

	kinds := []adminv1.ResourceKind{adminv1.ResourceKind_RESOURCE_KIND_SERVICE}
	for response, err := range conn.Watch(ctx, &adminv1.WatchResourcesRequest{Kinds: kinds, Cluster: "default", Service: name}) {
		for _, event := range must(response, err).Events {
			running, desired := event.GetService().GetRunningCount(), event.GetService().GetDesiredCount()
			fmt.Printf("%s: %d of %d running\n", name, running, desired)
			if running == 2 {
				return
			}
			if running == desired {
				must(services.UpdateService(ctx, &ecsv1.UpdateServiceRequest{Service: &name, DesiredCount: proto.Int32(2)}))
			}
		}
	}
}
