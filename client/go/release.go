package berth

import (
	"context"
	"iter"

	adminv1 "berth/admin/v1"
)

// WatchRelease yields the release, and again whenever it has changed, until it has ended. The last Status is its result.
//
// An error ends the watch, but not the release.
func (c *Conn) WatchRelease(ctx context.Context, release *adminv1.Release) iter.Seq2[*adminv1.Release, error] {
	return func(yield func(*adminv1.Release, error) bool) {
		for last := release; yield(last, nil) && last.GetStatus() == "IN_PROGRESS"; {
			request := &adminv1.DescribeReleaseRequest{Cluster: last.Cluster, Project: last.Project, Release: last.Number, AfterGeneration: last.Generation}
			for last.GetGeneration() == request.AfterGeneration {
				response, err := adminv1.NewProjectsClient(c).DescribeRelease(ctx, request)
				if err != nil {
					yield(nil, err)
					return
				}
				last = response.Release
			}
		}
	}
}
