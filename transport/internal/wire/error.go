package wire

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/mqpb"
)

// errorDomain is the domain of our errors in google.rpc.ErrorInfo.
const errorDomain = "mq"

// errorInfoURL is the type of the status detail that mqpb.ErrorInfo encodes.
const errorInfoURL = "type.googleapis.com/google.rpc.ErrorInfo"

// maxText is the maximum length of an error text, because a status is sent in HTTP headers.
const maxText = 1024

// remoteError is an error from the other side.
type remoteError struct {
	sentinel *mqerr.Error
	text     string
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.sentinel }

// EncodeError encodes the error of a result. Nil stays nil.
func EncodeError(err error) *mqpb.Error {
	if err == nil {
		return nil
	}
	return &mqpb.Error{Reason: mqerr.ForWire(err).Reason(), Message: text(err), Facts: encodeFacts(err)}
}

// DecodeError decodes the result of EncodeError. The error has the same sentinel, mqerr.Detail and
// text.
func DecodeError(e *mqpb.Error) error {
	if e == nil {
		return nil
	}
	return decode(e.GetReason(), e.GetMessage(), e.GetFacts())
}

// EncodeStatus encodes the error of a complete call as a gRPC status. ctx is that of the call. If
// err only reports its end, the status has no details.
func EncodeStatus(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ended := ctx.Err(); ended != nil && mqerr.Of(err) == nil && errors.Is(err, ended) {
		return status.FromContextError(err).Err()
	}
	s := mqerr.ForWire(err)
	st := status.New(codes.Code(s.Code()), text(err)).Proto()
	info, _ := proto.Marshal(&mqpb.ErrorInfo{Reason: s.Reason(), Domain: errorDomain}) // ASCII strings are valid
	st.Details = []*anypb.Any{{TypeUrl: errorInfoURL, Value: info}}
	if facts := encodeFacts(err); facts != nil {
		if detail, err := anypb.New(facts); err == nil {
			st.Details = append(st.Details, detail)
		}
	}
	return status.ErrorProto(st)
}

// DecodeStatus decodes the result of EncodeStatus. It returns nil if err is an error of gRPC, not
// of a broker.
func DecodeStatus(err error) error {
	st, ok := status.FromError(err)
	if !ok {
		return nil
	}
	var info mqpb.ErrorInfo
	var facts *mqpb.ErrorFacts
	for _, d := range st.Proto().GetDetails() {
		if d.GetTypeUrl() == errorInfoURL && proto.Unmarshal(d.GetValue(), &info) != nil {
			info.Reset()
		}
		if found := new(mqpb.ErrorFacts); d.UnmarshalTo(found) == nil {
			facts = found
		}
	}
	if info.GetDomain() != errorDomain {
		return nil
	}
	return decode(info.GetReason(), st.Message(), facts)
}

func decode(reason, text string, facts *mqpb.ErrorFacts) error {
	s := mqerr.ByReason(reason)
	switch {
	case s.Reason() != reason:
		text = fmt.Sprintf("%s (unknown reason %q: %s)", s, reason, text)
	case text == "":
		text = s.Error()
	}
	var err error = &remoteError{sentinel: s, text: text}
	if facts != nil {
		err = &mqerr.Detail{
			Err:           err,
			Leader:        facts.GetLeader(),
			LeaderAddr:    facts.GetLeaderAddr(),
			LeaderEpoch:   facts.GetLeaderEpoch(),
			LogStart:      facts.GetLogStart(),
			HighWatermark: facts.GetHighWatermark(),
			NotInLog:      facts.GetNotInLog(),
		}
	}
	return err
}

func encodeFacts(err error) *mqpb.ErrorFacts {
	var d *mqerr.Detail
	if !errors.As(err, &d) {
		return nil
	}
	return &mqpb.ErrorFacts{
		Leader:        d.Leader,
		LeaderAddr:    strings.ToValidUTF8(d.LeaderAddr, "\uFFFD"),
		LeaderEpoch:   d.LeaderEpoch,
		LogStart:      d.LogStart,
		HighWatermark: d.HighWatermark,
		NotInLog:      d.NotInLog,
	}
}

// text returns the text of an error, in a form that protobuf and headers allow.
func text(err error) string {
	s := err.Error()
	if len(s) > maxText {
		s = s[:maxText-len("...")] + "..."
	}
	return strings.ToValidUTF8(s, "\uFFFD")
}
