// Creates a service and prints its events until it is deployed. See docs/grpc.md.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/proto"

	adminv1 "berth/admin/v1"
	ecsv1 "berth/ecs/v1"
)

// accessKey signs a new token for each call.
type accessKey struct{ id, secret string }

func (key accessKey) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	now := time.Now().Unix()
	claims := jwt.MapClaims{"iss": key.id, "iat": now, "nbf": now, "exp": now + 300, "jti": rand.Text()}
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(key.secret))
	return map[string]string{"authorization": "Bearer " + token}, err
}

func (accessKey) RequireTransportSecurity() bool { return true }

func connect() (*grpc.ClientConn, error) {
	tls, err := credentials.NewClientTLSFromFile(os.Getenv("BERTH_CA"), "berth")
	if err != nil {
		return nil, fmt.Errorf("read BERTH_CA: %w", err)
	}
	key := accessKey{os.Getenv("BERTH_ACCESS_KEY_ID"), os.Getenv("BERTH_SECRET_ACCESS_KEY")}
	endpoint, _, _ := strings.Cut(os.Getenv("BERTH_ENDPOINTS"), ",")
	return grpc.NewClient(endpoint, grpc.WithTransportCredentials(tls), grpc.WithPerRPCCredentials(key))
}

func create(ctx context.Context, conn *grpc.ClientConn, name, image string) error {
	container := &ecsv1.ContainerDefinition{Name: proto.String("app"), Image: &image, Memory: proto.Int32(64)}
	registered, err := ecsv1.NewTaskDefinitionsClient(conn).RegisterTaskDefinition(ctx,
		&ecsv1.RegisterTaskDefinitionRequest{Family: &name, ContainerDefinitions: []*ecsv1.ContainerDefinition{container}})
	if err != nil {
		return err
	}
	_, err = ecsv1.NewServicesClient(conn).CreateService(ctx, &ecsv1.CreateServiceRequest{
		ServiceName:    &name,
		TaskDefinition: registered.TaskDefinition.TaskDefinitionArn,
		DesiredCount:   proto.Int32(2),
	})
	return err
}

func watch(ctx context.Context, conn *grpc.ClientConn, name string) error {
	events, err := adminv1.NewAdminClient(conn).WatchEvents(ctx,
		&adminv1.WatchEventsRequest{Cluster: "default", Service: name, Follow: true})
	if err != nil {
		return err
	}
	for {
		event, err := events.Recv()
		if err != nil {
			return err
		}
		fmt.Println(event.Message)
		response, err := ecsv1.NewServicesClient(conn).DescribeServices(ctx, &ecsv1.DescribeServicesRequest{Services: []string{name}})
		if err != nil {
			return err
		}
		if len(response.Services) == 0 || len(response.Services[0].Deployments) == 0 {
			return fmt.Errorf("%s was deleted", name)
		}
		switch deployment := response.Services[0].Deployments[0]; deployment.GetRolloutState() {
		case ecsv1.DeploymentRolloutState_DEPLOYMENT_ROLLOUT_STATE_COMPLETED:
			return nil
		case ecsv1.DeploymentRolloutState_DEPLOYMENT_ROLLOUT_STATE_FAILED:
			return fmt.Errorf("the deployment failed: %s", deployment.GetRolloutStateReason())
		}
	}
}

func run(name, image string) error {
	conn, err := connect()
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	if err := create(ctx, conn, name, image); err != nil {
		return err
	}
	return watch(ctx, conn, name)
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: go run . NAME IMAGE")
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
	fmt.Println(os.Args[1], "is deployed")
}
