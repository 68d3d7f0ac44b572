package berth

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "berth/admin/v1"
	"berth/exceptions"
)

const (
	retryFor     = time.Minute
	probeTimeout = time.Second
)

type send func(signed context.Context, controller *grpc.ClientConn) error

// attempts repeats one call until a controller answers it. The Rust and Python clients follow the same rules
// (docs/design/api.md).
//
// A slow call says nothing about its controller, because some calls wait on purpose. So the client leaves a controller
// only if that does not answer a probe, and another one does.
type attempts struct {
	conn            *Conn
	ctx             context.Context
	deadline        time.Time
	delay, probeFor time.Duration
}

func (c *Conn) attempts(ctx context.Context) *attempts {
	deadline, isSet := ctx.Deadline()
	if !isSet {
		deadline = time.Now().Add(retryFor)
	}
	// One share for the first wait, one for each controller's probe, and two for the call that succeeds.
	share := time.Until(deadline) / time.Duration(len(c.controllers)+3)
	return &attempts{c, ctx, deadline, 50 * time.Millisecond, min(probeTimeout, share)}
}

// working finds a controller that has a quorum and accepts the token, for a request that must not be carried out twice.
func (a *attempts) working() (context.Context, *grpc.ClientConn, error) {
	return a.repeat(probe)
}

// repeat returns the signed context and the controller of the last attempt.
func (a *attempts) repeat(send send) (context.Context, *grpc.ClientConn, error) {
	c := a.conn
	for renewals, mustRenew := 0, false; ; {
		signed, err := c.sign(a.ctx, mustRenew)
		if err != nil {
			return nil, nil, err
		}
		index := int(c.preferred.Load())
		other, err := a.sendUnlessHung(signed, send, index)
		// The token has expired, or this controller's clock is wrong.
		if mustRenew = status.Code(err) == codes.Unauthenticated && renewals < len(c.controllers); mustRenew {
			renewals++
		}
		switch {
		case err == nil:
			return signed, c.controllers[index], nil
		case other != index:
			c.preferred.Store(int64(other))
			// On a slow link, a large response can delay the probe each time.
			a.probeFor, err = 2*a.probeFor, nil
		case mustRenew || isLost(err):
			c.preferred.Store(int64((index + 1) % len(c.controllers)))
			err = a.pause(err, 0)
		default:
			err = a.waitIfThrottled(err)
		}
		if err != nil {
			return nil, nil, err
		}
	}
}

// sendUnlessHung returns the controller that should take the call over, or else index.
func (a *attempts) sendUnlessHung(signed context.Context, send send, index int) (int, error) {
	controllers := a.conn.controllers
	if len(controllers) == 1 {
		return index, typed(send(signed, controllers[index]))
	}
	ctx, cancel := context.WithCancelCause(signed)
	defer cancel(nil)
	limit := a.probeFor
	timer := time.AfterFunc(limit, func() {
		for ctx.Err() == nil {
			if other := substitute(ctx, controllers, index, limit); other != index {
				cancel(hung(other))
			}
			sleep(ctx, limit)
		}
	})
	defer timer.Stop()
	err := send(ctx, controllers[index])
	if other, isHung := context.Cause(ctx).(hung); isHung && status.Code(err) == codes.Canceled {
		index = int(other)
	}
	return index, typed(err)
}

// hung is the cause that cancels an attempt. Its value is the controller to try next.
type hung int

func (hung) Error() string { return "the controller does not respond" }

// substitute returns a controller that works if the one at index does not, or else index.
func substitute(signed context.Context, controllers []*grpc.ClientConn, index int, limit time.Duration) int {
	for step := range controllers {
		next := (index + step) % len(controllers)
		ctx, cancel := context.WithTimeout(signed, limit)
		err := probe(ctx, controllers[next])
		cancel()
		if !isLost(err) && signed.Err() == nil {
			return next
		}
	}
	return index
}

func probe(signed context.Context, controller *grpc.ClientConn) error {
	_, err := adminv1.NewAdminClient(controller).WhoAmI(signed, &adminv1.WhoAmIRequest{})
	// To repeat a throttled probe would use up the call that the rate limit allows.
	if errors.Is(typed(err), exceptions.ThrottlingException) {
		return nil
	}
	return err
}

// waitIfThrottled returns any other error. A throttled request has had no effect.
func (a *attempts) waitIfThrottled(err error) error {
	var failure *Error
	if !errors.As(err, &failure) || failure.Name != exceptions.ThrottlingException {
		return err
	}
	return a.pause(err, failure.RetryAfter)
}

// pause returns err if there is no time for another attempt.
func (a *attempts) pause(err error, atLeast time.Duration) error {
	delay := atLeast + a.delay/2 + rand.N(a.delay/2)
	a.delay = min(2*a.delay, time.Second)
	if delay >= time.Until(a.deadline) || !sleep(a.ctx, delay) {
		return err
	}
	return nil
}

func isLost(err error) bool {
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.DeadlineExceeded
}

// sleep returns false if the context has ended.
func sleep(ctx context.Context, delay time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(delay):
		return true
	}
}
