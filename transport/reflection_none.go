//go:build mq_client || 386 || arm || mips || mipsle

package transport

import "google.golang.org/grpc"

// Client programs have no Server, and importing reflection alone adds 300 kB to them.
func registerReflection(*grpc.Server) {}

func newHealthServer() healthServer { return nil }
