//go:build !mq_client && !386 && !arm && !mips && !mipsle

package transport

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/reflection"
)

func newHealthServer() healthServer { return health.NewServer() }

func registerReflection(s *grpc.Server) { reflection.Register(s) }
