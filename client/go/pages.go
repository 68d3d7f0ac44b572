package berth

import (
	"context"
	"iter"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A link is a field of a response, and the field of the next request that takes its value.
type link struct{ from, to protoreflect.Name }

// The ways in which lists continue. The first that fits counts. The Rust and Python clients have the same table.
var cursors = [][]link{
	{{"next_token", "next_token"}},
	{{"next_forward_token", "next_token"}},
	{{"next_marker", "marker"}},
	{{"next_marker", "start_after"}},
	{{"marker", "marker"}},
	{{"next_dns_name", "dns_name"}, {"next_hosted_zone_id", "hosted_zone_id"}},
	{
		{"next_record_name", "start_record_name"},
		{"next_record_type", "start_record_type"},
		{"next_record_identifier", "start_record_identifier"},
	},
}

// Pages yields the responses of any list operation, and fetches each when it is needed. An error ends it.
//
//	for page, err := range berth.Pages(ctx, tasks.ListTasks, &ecsv1.ListTasksRequest{}) {
func Pages[Request, Response proto.Message](
	ctx context.Context, list func(context.Context, Request, ...grpc.CallOption) (Response, error), request Request, options ...grpc.CallOption,
) iter.Seq2[Response, error] {
	return func(yield func(Response, error) bool) {
		for request, hasMore := proto.CloneOf(request), true; hasMore; {
			page, err := list(ctx, request, options...)
			hasMore = err == nil && turnPage(request.ProtoReflect(), page.ProtoReflect())
			if !yield(page, err) {
				return
			}
		}
	}
}

// turnPage makes request the one for the page after this. It returns false if there is none.
func turnPage(request, page protoreflect.Message) bool {
	to, from := request.Descriptor().Fields().ByName, page.Descriptor().Fields().ByName
	for _, cursor := range cursors {
		if slices.ContainsFunc(cursor, func(it link) bool { return from(it.from) == nil || to(it.to) == nil }) {
			continue
		}
		if page.Get(from(cursor[0].from)).String() == "" {
			return false
		}
		// GetLogEvents repeats its token at the end.
		hasMoved := false
		for _, it := range cursor {
			value := page.Get(from(it.from))
			hasMoved = hasMoved || !value.Equal(request.Get(to(it.to)))
			if request.Clear(to(it.to)); value.String() != "" {
				request.Set(to(it.to), value)
			}
		}
		return hasMoved
	}
	return false
}
