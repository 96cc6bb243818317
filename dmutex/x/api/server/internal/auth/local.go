package auth

import (
	"net"
	"os"
	"strconv"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/logging"
)

// This file has the permissions of callers without an API token. The mode of the API's socket
// admits a user, and the kernel reports who that is. A port proves nothing about its callers, so
// beside a socket they may only see the status, without the texts that the work of callers has produced.

// UserOf returns what the user at the other end of a connection may do without an API token. The
// result permits nothing unless the connection has come through the API's socket.
func UserOf(socket net.Conn) Caller {
	local, ok := socket.(*access.Conn)
	if !ok {
		return Caller{}
	}
	user := Caller{Scope: access.Scope{Role: access.RoleLock}, uid: strconv.Itoa(local.UID)}
	if local.UID == 0 || local.UID == os.Geteuid() {
		user.Scope.Role = access.RoleAdmin
	}
	return user
}

func errStatusOnly() error {
	return status.CodePermissionDenied.Errorf("this port only shows the status: " +
		"use the agent's socket, which is the default of --api, or give the agent API tokens")
}

func errNotAdministrator() error {
	return status.CodePermissionDenied.Errorf("only root and the agent's user may do this: use sudo")
}

// AddTo adds the caller's user, or else its address, to a log.
func (c Caller) AddTo(log logrus.FieldLogger) logrus.FieldLogger {
	if c.uid != "" {
		return log.WithField(logging.UIDKey, c.uid)
	}
	return log.WithField(logging.FromKey, c.addr)
}
