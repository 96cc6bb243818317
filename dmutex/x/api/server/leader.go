package server

import "net/http"

// leader serves /leaderz?lock=NAME. It responds with 200 if this process holds the lock
// exclusively, or has granted an exclusive lease to a caller on this host, and with 503 otherwise.
// It does not know the leases of other agents.
//
// It needs no API token, because a load balancer should not have the right to unlock. It therefore
// reveals nothing else, not even whether the lock is in use, and it sends no message to other nodes.
func (s *Server) leader(w http.ResponseWriter, r *http.Request, _ string) {
	name := r.URL.Query().Get("lock")
	switch l := s.leases.findExclusive(name); {
	case name == "":
		writeError(w, badRequest("the name of the lock is missing: use %s?lock=NAME", leaderPath))
	case l != nil && l.isLocalLeader(), s.cfg.Node.Leads(name):
		writeJSON(w, http.StatusOK, readiness{Status: "leader"})
	default:
		writeJSON(w, http.StatusServiceUnavailable, readiness{Status: "not the leader"})
	}
}

// isLocalLeader reports whether the lease is valid, and its caller runs on the agent's host.
func (l *lease) isLocalLeader() bool {
	l.mu.Lock()
	remote := l.terms.Remote
	l.mu.Unlock()
	return !remote && l.isValid()
}
