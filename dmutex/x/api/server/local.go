package server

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

// statusOnlyShare is the share of all callers that may only see the status. No prefix of a token
// has a control character.
const statusOnlyShare = "\x00"

// userOf returns what the user at the other end of a connection may do without an API token. The
// result permits nothing unless the connection has come through the API's socket.
func userOf(socket net.Conn) caller {
	local, ok := socket.(*access.Conn)
	if !ok {
		return caller{}
	}
	user := caller{scope: access.Scope{Role: access.RoleLock}, uid: strconv.Itoa(local.UID)}
	if local.UID == 0 || local.UID == os.Geteuid() {
		user.scope.Role = access.RoleAdmin
	}
	return user
}

func statusOnlyCaller() caller {
	return caller{scope: access.Scope{Role: access.RoleRead}, statusOnly: true}
}

// authorizeStatusOnly permits the metrics, and what the status page needs. It refuses each route
// that it does not list.
func authorizeStatusOnly(to *route) error {
	switch to.path {
	case "/v1/cluster", "/v1/status", "/v1/jobs", "/v1/events", metricsPath:
		if to.role == access.RoleRead {
			return nil
		}
	}
	return status.CodePermissionDenied.Errorf("this port only shows the status: " +
		"use the agent's socket, which is the default of --api, or give the agent API tokens")
}

func errNotAdministrator() error {
	return status.CodePermissionDenied.Errorf("only root and the agent's user may do this: use sudo")
}

// addTo adds the caller's user, or else its address, to a log.
func (c caller) addTo(log logrus.FieldLogger) logrus.FieldLogger {
	if c.uid != "" {
		return log.WithField(logging.UIDKey, c.uid)
	}
	return log.WithField(logging.FromKey, c.addr)
}
