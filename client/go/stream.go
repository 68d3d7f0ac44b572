package berth

import (
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// stream is opened again only if it has a single request, and is throttled before its first response.
type stream struct {
	grpc.ClientStream
	attempts  *attempts
	open      func() (grpc.ClientStream, error)
	mayResend bool
	// request is set while the stream may be opened again.
	request proto.Message
}

func (s *stream) SendMsg(message any) error {
	if request, isMessage := message.(proto.Message); isMessage && s.mayResend {
		s.request = proto.Clone(request)
	}
	return typed(s.ClientStream.SendMsg(message))
}

func (s *stream) RecvMsg(message any) error {
	request := s.request
	if request != nil {
		s.request = nil
	}
	for {
		err := typed(s.ClientStream.RecvMsg(message))
		if err == nil || request == nil {
			return err
		}
		if err := s.attempts.waitIfThrottled(err); err != nil {
			return err
		}
		opened, err := s.open()
		if err != nil {
			return err
		}
		// If these fail, RecvMsg has the reason.
		s.ClientStream, _, _ = opened, opened.SendMsg(request), opened.CloseSend()
	}
}
