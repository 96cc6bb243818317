package server

import (
	"context"
	"maps"
	"net/http"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// validateAction only checks that the operator and the lease are named. The node checks the rest.
func validateAction(who, leaseID string) error {
	switch {
	case who == "":
		return badRequest("who is missing: name the person or the program that makes this request")
	case leaseID == "": // A delayed request would hit whichever lease holds the lock by then.
		return badRequest("lease_id is missing: take it from the holders in GET %s", lockPattern)
	}
	return nil
}

// force serves POST /v1/locks/{name}/force.
func (s *Server) force(w http.ResponseWriter, r *http.Request, name string) {
	validate := func(request *wire.ForceRequest) error { return validateAction(request.Who, request.LeaseID) }
	withBody(validate, func(ctx context.Context, name string, request *wire.ForceRequest) (any, error) {
		ctx, cancel := withOnlyTimeout(ctx, actionTimeout)
		defer cancel()
		unlock := status.UnlockRequest{LeaseID: request.LeaseID, By: request.Who}
		forced, err := s.cfg.Node.ForceUnlock(ctx, name, unlock)
		entry := s.audit(r, name, "ended", err, logrus.Fields{
			logging.LeaseIDKey: request.LeaseID,
			logging.WhoKey:     request.Who,
			logging.HolderKey:  forced.Node,
			logging.HostKey:    forced.Host,
		})
		problem.Log(entry, problem.ForcedUnlock, "an operator requested a forced unlock")
		return forced, err
	})(w, r, name)
}

// stepDown serves POST /v1/locks/{name}/step-down.
func (s *Server) stepDown(w http.ResponseWriter, r *http.Request, name string) {
	validate := func(request *wire.StepDownRequest) error { return validateAction(request.Who, request.LeaseID) }
	withBody(validate, func(ctx context.Context, name string, request *wire.StepDownRequest) (any, error) {
		ctx, cancel := withOnlyTimeout(ctx, actionTimeout)
		defer cancel()
		err := s.cfg.Node.RequestStepDown(ctx, name,
			status.UnlockRequest{LeaseID: request.LeaseID, By: request.Who, Successor: request.Successor})
		s.audit(r, name, "delivered", err, logrus.Fields{
			logging.LeaseIDKey:   request.LeaseID,
			logging.WhoKey:       request.Who,
			logging.OtherHostKey: request.Successor,
		}).Info("an operator requested a step-down")
		return wire.StepDown{By: request.Who, Successor: request.Successor}, err
	})(w, r, name)
}

// audit returns the log entry for an operator's request, without the empty fields. The field
// "outcome" has the message of err, or the text success if err is nil.
func (s *Server) audit(r *http.Request, lock, success string, err error, fields logrus.Fields) *logrus.Entry {
	outcome := success
	if err != nil {
		outcome = ErrorOf(err).Message
	}
	maps.DeleteFunc(fields, func(_ string, value any) bool { return value == "" })
	return auth.CallerOf(r.Context()).AddTo(s.cfg.Log).WithFields(fields).WithFields(logrus.Fields{
		logging.AuditKey:   true,
		logging.LockKey:    lock,
		logging.OutcomeKey: outcome,
	})
}
