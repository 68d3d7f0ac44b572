// Package berth is the gRPC client of Berth. Pass a [Conn] to any generated client, such as ecsv1.NewServicesClient.
package berth

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"net"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	adminv1 "berth/admin/v1"
)

const renewAfter = 2 * time.Minute

var reads = regexp.MustCompile(`/(BatchGet|Describe|Get|List)\w*$`)

// Conn is a connection to all controllers, which goroutines can share. It renews tokens, and repeats a request on
// another controller only if that is safe.
type Conn struct {
	settings    Settings
	controllers []*grpc.ClientConn
	preferred   atomic.Int64

	mutex               sync.Mutex
	token, sessionToken string
	renewAt             time.Time
}

// Connect returns a connection with the settings of [FromEnvironment].
func Connect(ctx context.Context) (*Conn, error) {
	settings, err := FromEnvironment(ctx)
	if err != nil {
		return nil, err
	}
	return New(settings)
}

// New returns a connection, which connects at the first call.
func New(settings Settings) (*Conn, error) {
	return NewWithOptions(settings)
}

// NewWithOptions is [New] with further options, such as interceptors. Those see every attempt and every probe.
func NewWithOptions(settings Settings, options ...grpc.DialOption) (*Conn, error) {
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(settings.CACertificate)) || len(settings.Endpoints) == 0 || settings.Credentials == nil {
		return nil, errors.New("the settings need an endpoint, a CA certificate in PEM form, and credentials")
	}
	conn, reconnect := &Conn{settings: settings}, backoff.DefaultConfig
	reconnect.MaxDelay = 2 * time.Second
	for _, endpoint := range settings.Endpoints {
		if _, _, err := net.SplitHostPort(endpoint); err != nil {
			endpoint += ":7400"
		}
		controller, err := grpc.NewClient(endpoint, append([]grpc.DialOption{
			grpc.WithTransportCredentials(credentials.NewClientTLSFromCert(pool, "berth")),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 5 * time.Second}),
			// This ends the streams of a frozen controller.
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64 << 20)),
		}, options...)...)
		if err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		conn.controllers = append(conn.controllers, controller)
	}
	return conn, nil
}

// Close ends all calls.
func (c *Conn) Close() (err error) {
	for _, controller := range c.controllers {
		err = errors.Join(err, controller.Close())
	}
	return err
}

// Invoke implements [grpc.ClientConnInterface]. A status error is an [*Error].
func (c *Conn) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	attempts := c.attempts(ctx)
	message, isMessage := request.(proto.Message)
	if !isMessage || !isIdempotent(method, message) {
		signed, controller, err := attempts.working()
		for err == nil {
			if err = typed(controller.Invoke(signed, method, request, response, options...)); err == nil {
				return nil
			}
			if err = attempts.waitIfThrottled(err); err == nil {
				signed, err = c.sign(ctx, false)
			}
		}
		return err
	}
	if field := message.ProtoReflect().Descriptor().Fields().ByName("client_token"); field != nil && !message.ProtoReflect().Has(field) {
		message = proto.Clone(message)
		message.ProtoReflect().Set(field, protoreflect.ValueOfString(rand.Text()))
	}
	_, _, err := attempts.repeat(func(signed context.Context, controller *grpc.ClientConn) error {
		return controller.Invoke(signed, method, message, response, options...)
	})
	return err
}

// NewStream implements [grpc.ClientConnInterface]. A broken stream is not opened again, except by [Conn.Watch].
func (c *Conn) NewStream(ctx context.Context, kind *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	attempts := c.attempts(ctx)
	_, controller, err := attempts.working()
	if err != nil {
		return nil, err
	}
	result := &stream{attempts: attempts, mayResend: !kind.ClientStreams, open: func() (grpc.ClientStream, error) {
		signed, err := c.sign(ctx, false)
		if err != nil {
			return nil, err
		}
		opened, err := controller.NewStream(signed, kind, method, options...)
		return opened, typed(err)
	}}
	if result.ClientStream, err = result.open(); err != nil {
		return nil, err
	}
	return result, nil
}

func (c *Conn) sign(ctx context.Context, mustRenew bool) (context.Context, error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if mustRenew || time.Now().After(c.renewAt) {
		token, sessionToken, err := c.settings.Credentials(ctx)
		if err != nil {
			return nil, err
		}
		c.token, c.sessionToken, c.renewAt = token, sessionToken, time.Now().Add(renewAfter)
	}
	for name, value := range map[string]string{"authorization": "Bearer " + c.token, "x-amz-security-token": c.sessionToken, "berth-region": c.settings.Region} {
		if value != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, name, value)
		}
	}
	return ctx, nil
}

func isIdempotent(path string, request proto.Message) bool {
	if update, ok := request.(interface{ GetForceNewDeployment() bool }); ok && update.GetForceNewDeployment() {
		return false
	}
	switch outer := request.(type) {
	case *adminv1.ConfigureServiceRequest:
		return outer.GetCreateExpress() == nil && !outer.GetUpdateExpress().GetForceNewDeployment()
	case *adminv1.ExposeServiceRequest:
		return outer.GetCreate() == nil || outer.GetCreate().GetClientToken() != ""
	}
	method, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(path[1:], "/", ".")))
	if err != nil {
		return false
	}
	options, _ := method.Options().(*descriptorpb.MethodOptions)
	return reads.MatchString(path) || options.GetIdempotencyLevel() != descriptorpb.MethodOptions_IDEMPOTENCY_UNKNOWN
}
