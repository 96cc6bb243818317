package api

import (
	"context"
	"net/http"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/logfield"
	"github.com/treequorum/dmutex/dmutex/status"
)

// validateForce only checks that both fields are present. The node checks their contents.
func validateForce(r *status.ForceRequest) error {
	switch {
	case r.Who == "":
		return badRequest("who is missing: name the person or the program that forces the unlock")
	case r.LeaseID == "": // A delayed request would end whichever lease holds the lock by then.
		return badRequest("lease_id is missing: take it from the holders in GET %s", lockPattern)
	}
	return nil
}

// force serves POST /v1/locks/{name}/force. It writes an audit line whether or not it succeeds.
func (s *Server) force(w http.ResponseWriter, r *http.Request, name string) {
	var request status.ForceRequest
	if err := readBody(w, r, &request, validateForce); err != nil {
		writeError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), forceTimeout)
	defer cancel()
	forced, err := s.cfg.Node.ForceUnlock(ctx, name, request.LeaseID, request.Who)
	outcome := "ended"
	if err != nil {
		outcome = ErrorOf(err).Message
	}
	s.cfg.Log.WithFields(logrus.Fields{
		logfield.Audit: true, logfield.Lock: name, logfield.Holder: forced.Node, logfield.LeaseID: request.LeaseID,
		logfield.Who: request.Who, logfield.From: r.RemoteAddr, logfield.Outcome: outcome, logfield.Host: forced.Host,
	}).Warn("an operator requested a forced unlock")
	if err != nil {
		writeError(w, err)
		return
	}
	writeJSON(w, http.StatusOK, forced)
}
