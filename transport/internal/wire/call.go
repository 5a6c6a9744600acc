package wire

import (
	"context"
	"reflect"
	"slices"

	"github.com/raftmq/mq/internal/api"
)

// Effect is the effect that a call can have at the broker.
type Effect uint8

// Effects of calls.
const (
	Reads  Effect = iota // nothing, or nothing that repeating the call would change
	Writes               // its outcome matters
	Admin                // as Writes, and the call has a default deadline
)

// Calls has the client side of all methods of api.Broker except Produce. Each method is in the file
// of its messages, next to its row in Methods, so a new call changes only one file of this package.
// Client and server side are separate functions, so that a client program does not contain the code
// of the server.
type Calls struct {
	// Invoke sends the message request, and receives the message answer. name is that of
	// the method.
	Invoke func(ctx context.Context, name string, does Effect, request, answer any) error
}

// call makes a call. All type parameters are pointers, so that the compiler emits its code only once.
func call[Q, A, MQ, MA any](
	ctx context.Context, c *Calls, name string, does Effect, q Q, encode func(Q) MQ, decode func(*checker, MA) A,
) (none A, _ error) {
	answer := reflect.New(reflect.TypeFor[MA]().Elem()).Interface().(MA)
	if err := c.Invoke(ctx, name, does, encode(q), answer); err != nil {
		return none, err
	}
	return decodeAnswer(decode, answer)
}

// Method is the server side of a method of api.Broker.
type Method struct {
	Name string
	// NewRequest returns an empty request message.
	NewRequest func() any
	// Serve decodes a request, calls b, and encodes the answer.
	Serve func(ctx context.Context, b api.Broker, request any) (answer any, err error)
}

// Methods returns the server side of all methods of api.Broker except Produce.
func Methods() []Method {
	return slices.Concat(topicMethods(), produceMethods(), fetchMethods(), logMethods(), groupMethods(), memberMethods(), queueMethods(), clusterMethods())
}

func serve[Q, A, MQ, MA any](
	name string, method func(api.Broker, context.Context, *Q) (*A, error), decode func(*checker, *MQ) *Q, encode func(*A) *MA,
) Method {
	return Method{
		Name:       name,
		NewRequest: func() any { return new(MQ) },
		Serve: func(ctx context.Context, b api.Broker, request any) (any, error) {
			q, err := decodeRequest(decode, request.(*MQ))
			if err != nil {
				return nil, err
			}
			a, err := method(b, ctx, q)
			if err != nil {
				return nil, err
			}
			return encode(a), nil
		},
	}
}

// encodeEmpty and decodeEmpty convert requests and answers without fields.
func encodeEmpty[T, M any](*T) *M { return new(M) }

func decodeEmpty[M, T any](*checker, *M) *T { return new(T) }
