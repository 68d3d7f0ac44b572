package berth

import (
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"berth/exceptions"
)

const domain = "berth.ecs"

// Error is a failed call. It works with [status.Code], and errors.Is compares it with an [exceptions.Name].
type Error struct {
	// Name is empty if no controller has responded.
	Name exceptions.Name
	// ResourceIDs are the resources that a ConflictException is about.
	ResourceIDs []string
	// RetryAfter is the delay that the controller suggests.
	RetryAfter time.Duration

	cause error
}

func (e *Error) Error() string              { return e.cause.Error() }
func (e *Error) Unwrap() error              { return e.cause }
func (e *Error) GRPCStatus() *status.Status { return status.Convert(e.cause) }
func (e *Error) Is(target error) bool       { return e.Name != "" && target == error(e.Name) }

// typed leaves errors without a status as they are, such as io.EOF.
func typed(err error) error {
	failure, isStatus := status.FromError(err)
	if err == nil || !isStatus {
		return err
	}
	result := &Error{cause: err}
	for _, detail := range failure.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			if detail.Domain == domain {
				result.Name = exceptions.Name(detail.Reason)
				result.ResourceIDs = strings.FieldsFunc(detail.Metadata["resourceIds"], func(it rune) bool { return it == ',' })
			}
		case *errdetails.RetryInfo:
			result.RetryAfter = detail.RetryDelay.AsDuration()
		}
	}
	return result
}
