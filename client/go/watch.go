package berth

import (
	"context"
	"errors"
	"io"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	adminv1 "berth/admin/v1"
	"berth/exceptions"
)

const resumeAfter = 100 * time.Millisecond

var broken = []codes.Code{codes.Internal, codes.Unknown, codes.Canceled}

// Watch yields the whole list, and then one whole revision at a time, across the failures of controllers. An error ends it.
// Once a controller has responded, it waits for the end of any outage.
//
// If the watch falls too far behind, it yields a new list. A request with a cursor fails with OutOfRange instead.
func (c *Conn) Watch(ctx context.Context, request *adminv1.WatchResourcesRequest) iter.Seq2[*adminv1.WatchResourcesResponse, error] {
	return func(yield func(*adminv1.WatchResourcesResponse, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		mayList, request, began, hasResponse := request.Cursor == nil, proto.CloneOf(request), time.Now(), false
		for {
			var events []*adminv1.ResourceEvent
			stream, err := adminv1.NewWatchesClient(c).WatchResources(ctx, request)
			isOpen := err == nil
			for err == nil {
				var part *adminv1.WatchResourcesResponse
				if part, err = stream.Recv(); err != nil {
					break
				}
				if request.TaskFilter != nil && part.TaskFilter == nil {
					cause := status.Error(codes.Unimplemented, "This controller cannot filter tasks. Upgrade all controllers.")
					yield(nil, &Error{Name: exceptions.UnsupportedFeatureException, cause: cause})
					return
				}
				hasResponse = true
				if events = append(events, part.Events...); part.Cursor != nil {
					part.Events, events, request.Cursor = events, nil, part.Cursor
					if !yield(part, nil) || request.ListOnly {
						return
					}
				}
			}
			willPass := isLost(err) || errors.Is(err, exceptions.ThrottlingException) || (isOpen && isBroken(err))
			if status.Code(err) == codes.OutOfRange && mayList {
				request.Cursor = nil
			} else if !willPass || (!hasResponse && time.Since(began) > retryFor) {
				yield(nil, err)
				return
			}
			if !sleep(ctx, resumeAfter) {
				yield(nil, typed(status.FromContextError(ctx.Err()).Err()))
				return
			}
		}
	}
}

// isBroken reports whether a stream has ended because of its connection.
func isBroken(err error) bool {
	var failure *Error
	return err == io.EOF || (errors.As(err, &failure) && failure.Name == "" && slices.Contains(broken, status.Code(err)))
}
