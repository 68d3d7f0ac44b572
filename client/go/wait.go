package berth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ecsv1 "berth/ecs/v1"
)

const (
	pollInterval        = time.Second
	waitFor             = 10 * time.Minute
	servicesPerDescribe = 10
	tasksPerDescribe    = 100
)

// ErrWaitFailed means that a resource is missing, or cannot reach the awaited state.
//
// The four waiters are those of ECS's SDKs, as the Rust and Python clients have them. Each returns the resources in their
// awaited state. It fails with DeadlineExceeded at the context's deadline, or after ten minutes if there is none.
var ErrWaitFailed = errors.New("the wait has failed")

// WaitServicesStable waits until each service has finished its deployments, and runs its desired count. That includes a
// finished rollback.
func (c *Conn) WaitServicesStable(ctx context.Context, cluster string, services ...string) ([]*ecsv1.Service, error) {
	return c.waitForServices(ctx, cluster, services, func(service *ecsv1.Service) (bool, string) {
		if service.GetStatus() != "ACTIVE" {
			return false, "is " + service.GetStatus()
		}
		for _, deployment := range service.Deployments {
			if deployment.GetStatus() != "PRIMARY" {
				continue
			}
			switch deployment.GetRolloutState() {
			case ecsv1.DeploymentRolloutState_DEPLOYMENT_ROLLOUT_STATE_FAILED:
				return false, "has a failed deployment: " + deployment.GetRolloutStateReason()
			case ecsv1.DeploymentRolloutState_DEPLOYMENT_ROLLOUT_STATE_IN_PROGRESS:
				return false, ""
			}
		}
		return len(service.Deployments) <= 1 && service.GetRunningCount() == service.GetDesiredCount(), ""
	})
}

// WaitServicesInactive waits until each service has been deleted.
func (c *Conn) WaitServicesInactive(ctx context.Context, cluster string, services ...string) ([]*ecsv1.Service, error) {
	return c.waitForServices(ctx, cluster, services, func(service *ecsv1.Service) (bool, string) {
		return service.GetStatus() == "INACTIVE", ""
	})
}

// WaitTasksRunning waits until each task runs.
func (c *Conn) WaitTasksRunning(ctx context.Context, cluster string, tasks ...string) ([]*ecsv1.Task, error) {
	return c.waitForTasks(ctx, cluster, tasks, func(task *ecsv1.Task) (bool, string) {
		if task.GetLastStatus() == "STOPPED" {
			return false, "has stopped: " + task.GetStoppedReason()
		}
		return task.GetLastStatus() == "RUNNING", ""
	})
}

// WaitTasksStopped waits until each task has stopped, with any exit code.
func (c *Conn) WaitTasksStopped(ctx context.Context, cluster string, tasks ...string) ([]*ecsv1.Task, error) {
	return c.waitForTasks(ctx, cluster, tasks, func(task *ecsv1.Task) (bool, string) {
		return task.GetLastStatus() == "STOPPED", ""
	})
}

// A judge returns whether the resource is in the awaited state, or why it never will be.
type judge[T any] func(T) (isDone bool, obstacle string)

func (c *Conn) waitForServices(ctx context.Context, cluster string, names []string, judge judge[*ecsv1.Service]) ([]*ecsv1.Service, error) {
	describe := func(ctx context.Context, batch []string) ([]*ecsv1.Service, []*ecsv1.Failure, error) {
		include := []ecsv1.ServiceField{ecsv1.ServiceField_SERVICE_FIELD_TAGS}
		response, err := ecsv1.NewServicesClient(c).DescribeServices(ctx, &ecsv1.DescribeServicesRequest{Cluster: &cluster, Services: batch, Include: include})
		return response.GetServices(), response.GetFailures(), err
	}
	return wait(ctx, describe, servicesPerDescribe, names, (*ecsv1.Service).GetServiceArn, judge)
}

func (c *Conn) waitForTasks(ctx context.Context, cluster string, names []string, judge judge[*ecsv1.Task]) ([]*ecsv1.Task, error) {
	describe := func(ctx context.Context, batch []string) ([]*ecsv1.Task, []*ecsv1.Failure, error) {
		include := []ecsv1.TaskField{ecsv1.TaskField_TASK_FIELD_TAGS}
		response, err := ecsv1.NewTasksClient(c).DescribeTasks(ctx, &ecsv1.DescribeTasksRequest{Cluster: &cluster, Tasks: batch, Include: include})
		return response.GetTasks(), response.GetFailures(), err
	}
	return wait(ctx, describe, tasksPerDescribe, names, (*ecsv1.Task).GetTaskArn, judge)
}

func wait[T any](
	ctx context.Context, describe func(context.Context, []string) ([]T, []*ecsv1.Failure, error), batchSize int,
	pending []string, arnOf func(T) string, judge judge[T],
) ([]T, error) {
	deadline, isSet := ctx.Deadline()
	if !isSet {
		deadline = time.Now().Add(waitFor)
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	all, places := []T{}, map[string]int{}
	for {
		batches := slices.Chunk(pending, batchSize)
		pending = nil
		for batch := range batches {
			found, missing, err := describe(ctx, batch)
			if err != nil {
				return nil, err
			}
			if len(missing) > 0 {
				return nil, fmt.Errorf("%w: %s is %s", ErrWaitFailed, missing[0].GetArn(), missing[0].GetReason())
			}
			for _, resource := range found {
				arn := arnOf(resource)
				if isDone, obstacle := judge(resource); obstacle != "" {
					return nil, fmt.Errorf("%w: %s %s", ErrWaitFailed, arn, obstacle)
				} else if !isDone {
					pending = append(pending, arn)
				}
				if place, isKnown := places[arn]; isKnown {
					all[place] = resource
				} else {
					places[arn], all = len(all), append(all, resource)
				}
			}
		}
		if len(pending) == 0 {
			return all, nil
		}
		left := time.Until(deadline)
		if left < pollInterval/10 {
			return nil, typed(status.Errorf(codes.DeadlineExceeded, "timed out while waiting for %s", pending[0]))
		}
		// The last polls come sooner, so that they have time to finish. A cancelled context fails the next one.
		sleep(ctx, min(pollInterval, left/2))
	}
}
