package berth

import (
	"context"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	adminv1 "berth/admin/v1"
)

const resumeAfter = 100 * time.Millisecond

// The end of a stream, io.EOF, has the code Unknown.
var broken = []codes.Code{codes.Unavailable, codes.Internal, codes.Unknown, codes.Canceled}

// Watch yields the whole list, and then one whole revision at a time, across the failures of controllers. An error ends it.
//
// If the watch falls too far behind, it yields a new list. A request with a cursor fails with OutOfRange instead.
func (c *Conn) Watch(ctx context.Context, request *adminv1.WatchResourcesRequest) iter.Seq2[*adminv1.WatchResourcesResponse, error] {
	return func(yield func(*adminv1.WatchResourcesResponse, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		mayList, request := request.Cursor == nil, proto.CloneOf(request)
		for {
			stream, err := adminv1.NewWatchesClient(c).WatchResources(ctx, request)
			if err != nil {
				yield(nil, err)
				return
			}
			var events []*adminv1.ResourceEvent
			part, err := stream.Recv()
			for ; err == nil; part, err = stream.Recv() {
				if events = append(events, part.Events...); part.Cursor != nil {
					part.Events, events, request.Cursor = events, nil, part.Cursor
					if !yield(part, nil) || request.ListOnly {
						return
					}
				}
			}
			if status.Code(err) == codes.OutOfRange && mayList {
				request.Cursor = nil
			} else if !slices.Contains(broken, status.Code(err)) {
				yield(nil, err)
				return
			}
			time.Sleep(resumeAfter)
		}
	}
}
