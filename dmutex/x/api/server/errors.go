package server

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/treequorum/dmutex/dmutex/internal/admission"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// ErrorOf returns the code and the details with which the server reports an error.
func ErrorOf(err error) *status.Error {
	if failure, ok := errors.AsType[*status.Error](err); ok && failure.Code != status.CodeCanceled {
		bare, _ := errors.AsType[status.Code](err)
		if bare == status.CodeClosed && failure.Code == bare { // A closed node returns the code without details.
			return errClosing()
		}
		return failure
	}
	code := status.CodeInternal
	if errors.Is(err, context.DeadlineExceeded) { // The lock was granted just as the wait ended.
		code = status.CodeBusy
	}
	return code.Errorf("%s", advice.TrimPrefixes(err.Error()))
}

// bodyOf returns the body of an error response. The API reports a loss as not_held with a reason.
func bodyOf(err error) *status.Error {
	body := *ErrorOf(err)
	if body.Code == status.CodeLost {
		body.Code = status.CodeNotHeld
	}
	return &body
}

// lossOf returns the error for a lease that has ended.
func lossOf(cause error) *status.Error {
	if errors.Is(cause, status.CodeLost) {
		return ErrorOf(cause)
	}
	return &status.Error{Code: status.CodeLost, Reason: status.ReasonReleased, Message: "the lease was released"}
}

func badRequest(format string, args ...any) *status.Error {
	return status.CodeBadRequest.Errorf(format, args...)
}

func errMembersTooSlow() error {
	return status.CodeNoQuorum.Errorf(`too few members responded in time: try again, and check "dmutex members"`)
}

// explainNoQuorum replaces a failure with CodeNoQuorum by an error that names the members whose
// disks have stopped all writes. If enough disks work, it blames an overload if there is one.
// Otherwise it returns the failure unchanged.
func (s *Server) explainNoQuorum(failure *status.Error) *status.Error {
	if failure.Code != status.CodeNoQuorum {
		return failure
	}
	node := s.cfg.Node.Status()
	var broken []string
	for _, m := range node.Members {
		if m.DiskError != "" {
			broken = append(broken, m.Name)
		}
	}
	if len(problem.Select(node.Warnings, problem.Outage)) == 0 || broken == nil {
		if node.Backlog > 0 && node.Ready {
			return admission.Overloaded(failure.Lock)
		}
		return failure
	}
	return status.CodeNoStorage.Errorf(
		`members cannot write to their state directories (%s): see "dmutex status" for the cause`,
		strings.Join(broken, ", "))
}

func errSharedToken() error {
	return badRequest("a shared lease has no fencing token, because readers would fence each other off: " +
		"ask for a token only with an exclusive lease")
}

func errClosing() *status.Error {
	return status.CodeClosed.Errorf("the agent is shutting down")
}

func errNoSuchPath() error {
	return withStatus(http.StatusNotFound,
		badRequest("this agent has no such path: the calls of the API begin with /v1/, as in GET /v1/status"))
}

func errBadPath() error {
	return withStatus(http.StatusNotFound,
		badRequest("the path must be %s and the name of a lock as one escaped segment "+
			"(write / as %%2F, which a proxy must not decode); "+
			"in a POST, a call such as /acquire must follow, and in a PUT, /value; "+
			"to list all locks, use GET /v1/cluster", locksPath))
}

// statusError is an error whose HTTP status does not follow from its code.
type statusError struct {
	error
	status int
}

func (e statusError) Unwrap() error { return e.error }

func withStatus(code int, err error) error { return statusError{err, code} }

// statusOf returns the HTTP status for an error.
func statusOf(err error) int {
	if e, ok := errors.AsType[statusError](err); ok {
		return e.status
	}
	return cmp.Or(bodyOf(err).Code.HTTPStatus(), http.StatusInternalServerError)
}
