// The Go driver of faults.py.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"berth"
	adminv1 "berth/admin/v1"
	ecsv1 "berth/ecs/v1"
	iamv1 "berth/iam/v1"
	route53v1 "berth/route53/v1"
)

type testCase struct {
	Name               string
	Actions, Endpoints []string
	Timeout            time.Duration
	IDs                map[string]string
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// join describes at most limit items of a sequence.
func join[T any](items iter.Seq2[T, error], limit int, describe func(T) any) (string, error) {
	var words []string
	for item, err := range items {
		if err != nil {
			return "", err
		}
		if words = append(words, fmt.Sprint(describe(item))); len(words) == limit {
			break
		}
	}
	return strings.Join(words, ","), nil
}

func act(ctx context.Context, conn *berth.Conn, test testCase, action string) (string, error) {
	words := strings.Split(action, "-")
	last := words[len(words)-1]
	switch {
	case words[0] == "read":
		_, err := ecsv1.NewTasksClient(conn).ListTasks(ctx, &ecsv1.ListTasksRequest{Cluster: proto.String(strings.Join(words[1:], ""))})
		return "ok", err
	case action == "write-once":
		request := &ecsv1.PutAccountSettingRequest{Name: ecsv1.SettingName_SETTING_NAME_CONTAINER_INSIGHTS.Enum(), Value: proto.String("disabled")}
		_, err := ecsv1.NewAccountSettingsClient(conn).PutAccountSetting(ctx, request)
		return "ok", err
	case action == "register":
		containers := []*ecsv1.ContainerDefinition{{Name: proto.String("a"), Image: proto.String("a"), Memory: proto.Int32(16)}}
		request := &ecsv1.RegisterTaskDefinitionRequest{Family: &test.Name, ContainerDefinitions: containers}
		response, err := ecsv1.NewTaskDefinitionsClient(conn).RegisterTaskDefinition(ctx, request)
		return fmt.Sprint("revision-", response.GetTaskDefinition().GetRevision()), err
	case action == "stream":
		stream, err := adminv1.NewWatchesClient(conn).WatchResources(ctx, &adminv1.WatchResourcesRequest{ListOnly: true})
		if err == nil {
			_, err = stream.Recv()
		}
		return "ok", err
	case action == "watch":
		request := &adminv1.WatchResourcesRequest{Kinds: []adminv1.ResourceKind{adminv1.ResourceKind_RESOURCE_KIND_SERVICE}}
		return join(conn.Watch(ctx, request), 2, func(it *adminv1.WatchResourcesResponse) any {
			return map[bool]string{true: "list", false: "update"}[it.IsList]
		})
	case action == "watch-tasks":
		filter := &adminv1.TaskFilter{StartedBy: "me", LastStatuses: []string{"RUNNING"}}
		request := &adminv1.WatchResourcesRequest{Kinds: []adminv1.ResourceKind{adminv1.ResourceKind_RESOURCE_KIND_TASK}, TaskFilter: filter}
		return join(conn.Watch(ctx, request), 1, func(it *adminv1.WatchResourcesResponse) any { return fmt.Sprint("tasks-", len(it.Events)) })
	case action == "pages-by-token":
		request := &ecsv1.ListTaskDefinitionsRequest{FamilyPrefix: proto.String("app"), MaxResults: proto.Int32(2)}
		pages := berth.Pages(ctx, ecsv1.NewTaskDefinitionsClient(conn).ListTaskDefinitions, request)
		return join(pages, 9, func(it *ecsv1.ListTaskDefinitionsResponse) any { return len(it.TaskDefinitionArns) })
	case action == "pages-by-marker":
		request := &iamv1.ListUsersRequest{PathPrefix: proto.String("/paged/"), MaxItems: proto.Int32(2)}
		return join(berth.Pages(ctx, iamv1.NewUsersClient(conn).ListUsers, request), 9, func(it *iamv1.ListUsersResponse) any { return len(it.Users) })
	case action == "pages-by-record":
		request := &route53v1.ListResourceRecordSetsRequest{HostedZoneId: proto.String(test.IDs["zone"]), MaxItems: proto.String("1")}
		pages := berth.Pages(ctx, route53v1.NewHostedZonesClient(conn).ListResourceRecordSets, request)
		return join(pages, 9, func(it *route53v1.ListResourceRecordSetsResponse) any { return len(it.ResourceRecordSets) })
	case words[0] != "wait":
		return "", errors.New(action)
	case words[1] == "running" || words[1] == "stopped":
		wait := conn.WaitTasksRunning
		if words[1] == "stopped" {
			wait = conn.WaitTasksStopped
		}
		tasks, err := wait(ctx, "default", test.IDs[last])
		return append(tasks, nil)[0].GetLastStatus(), err
	default:
		wait := conn.WaitServicesStable
		if words[1] == "inactive" {
			wait = conn.WaitServicesInactive
		}
		services, err := wait(ctx, "default", last)
		return append(services, nil)[0].GetStatus(), err
	}
}

func outcome(conn *berth.Conn, test testCase, action string) string {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if test.Timeout > 0 {
		ctx, cancel = context.WithTimeout(ctx, test.Timeout*time.Second)
		defer cancel()
	}
	result, err := act(ctx, conn, test, action)
	var failure *berth.Error
	switch {
	case err == nil:
		return result
	case errors.Is(err, berth.ErrWaitFailed):
		return "failed"
	// The status is all that programs for 0.5.0 know.
	case errors.As(err, &failure) && errors.Is(err, failure.Name) && status.Code(err) != codes.Unknown:
		return string(failure.Name)
	}
	return cmp.Or(map[codes.Code]string{codes.DeadlineExceeded: "timeout", codes.Unavailable: "unavailable"}[status.Code(err)], err.Error())
}

func run(settings berth.Settings, test testCase) {
	var isIntercepted atomic.Bool
	intercept := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, next grpc.UnaryInvoker, options ...grpc.CallOption) error {
		isIntercepted.Store(true)
		return next(ctx, method, request, response, conn, options...)
	}
	settings.Endpoints = test.Endpoints
	conn := must(berth.NewWithOptions(settings, grpc.WithUnaryInterceptor(intercept)))
	defer conn.Close()
	var outcomes []string
	for _, action := range test.Actions {
		outcomes = append(outcomes, outcome(conn, test, action))
	}
	if !isIntercepted.Load() {
		outcomes = append(outcomes, "without the interceptor")
	}
	fmt.Println(string(must(json.Marshal([]string{test.Name, strings.Join(outcomes, " ")}))))
}

func main() {
	settings := must(berth.FromEnvironment(context.Background()))
	settings.CACertificate = string(must(os.ReadFile(os.Getenv("WORK") + "/front-ca.pem")))
	for input := json.NewDecoder(os.Stdin); ; {
		var test testCase
		if input.Decode(&test) != nil {
			return
		}
		go run(settings, test)
	}
}
