package server

import (
	"context"
	"net"
	"net/http"
	"os"
	"strconv"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/access"
	"github.com/treequorum/dmutex/dmutex/x/apitoken"
	"github.com/treequorum/dmutex/dmutex/x/logfield"
)

// This file has the permissions of callers without an API token. The mode of the API's socket
// admits a user, and the kernel reports who that is. A port proves nothing about its callers, so
// beside a socket they may only see the status.

// observerShare is the share of all observers. No prefix of a token has a control character.
const observerShare = "\x00"

// userOf returns what the user at the other end of a connection may do without an API token. The
// result permits nothing unless the connection has come through the API's socket.
func userOf(socket net.Conn) caller {
	local, ok := socket.(*access.Conn)
	if !ok {
		return caller{}
	}
	user := caller{Scope: apitoken.Scope{Role: apitoken.Lock}, uid: strconv.Itoa(local.UID)}
	if local.UID == 0 || local.UID == os.Geteuid() {
		user.Role = apitoken.Admin
	}
	return user
}

// observer returns the caller on the port of an API that has a socket and no API tokens.
func observer() caller { return caller{Scope: apitoken.Scope{Role: apitoken.Read}, observer: true} }

// authorizeObserver permits the metrics, and what the status page needs. It refuses each route that
// it does not list.
func authorizeObserver(to *route) error {
	switch to.path {
	case "/v1/cluster", "/v1/status", "/v1/jobs", "/v1/events", metricsPath:
		if to.role == apitoken.Read {
			return nil
		}
	}
	return status.CodePermissionDenied.Errorf("this port only shows the status: " +
		"use the agent's socket, which is the default of --api, or give the agent API tokens")
}

func errNotAdministrator() error {
	return status.CodePermissionDenied.Errorf("only root and the agent's user may do this: use sudo")
}

// withOrigin adds the user or else the address from which a request has come to a log.
func withOrigin(log logrus.FieldLogger, r *http.Request) logrus.FieldLogger {
	if c := connOf(r); c != nil && c.isLocal() {
		return log.WithField(logfield.UID, c.user.uid)
	}
	return log.WithField(logfield.From, r.RemoteAddr)
}

// logOf returns the log for a request, with the user of a caller on the socket.
func (s *Server) logOf(ctx context.Context) logrus.FieldLogger {
	if uid := callerOf(ctx).uid; uid != "" {
		return s.cfg.Log.WithField(logfield.UID, uid)
	}
	return s.cfg.Log
}
