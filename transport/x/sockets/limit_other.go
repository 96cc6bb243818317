//go:build !unix

package sockets

func openFiles() int { return unlimited }
