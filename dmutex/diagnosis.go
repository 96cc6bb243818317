package dmutex

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/mtls"
)

// diagnose explains why this node cannot connect to some of the missing members. It returns one
// sentence for each known cause, and the members about which nothing but their silence is known.
// Each sentence names the problem, and says after a colon what to do.
func (n *Node) diagnose(missing []string) (diagnoses, silent []string) {
	if len(missing) == 0 {
		return nil, nil
	}
	if own := cmp.Or(n.net.addressProblem(), n.cfg.certificateProblem(time.Now())); own != "" {
		return []string{own}, nil
	}
	refused := make(map[mtls.Reason][]string)
	for _, name := range missing {
		if reason := n.net.refusal(name); describeRefusal(reason, []string{name}) != "" {
			refused[reason] = append(refused[reason], name)
		} else {
			silent = append(silent, name)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(refused)) {
		diagnoses = append(diagnoses, describeRefusal(reason, refused[reason]))
	}
	return diagnoses, silent
}

// diagnosis accounts for all missing members in one text. It returns an empty string if nothing but
// their silence is known.
func (n *Node) diagnosis(missing []string) string {
	diagnoses, silent := n.diagnose(missing)
	if len(diagnoses) == 0 {
		return ""
	}
	return explain.Diagnosis(diagnoses, silent)
}

// isRefused reports whether there is a known cause for which this node cannot connect to a member.
func (n *Node) isRefused(name string) bool {
	diagnoses, _ := n.diagnose([]string{name})
	return name != n.cfg.Name && len(diagnoses) > 0
}

// describeRefusal returns the diagnosis for members whose handshakes fail for the same reason. It
// returns an empty string if the reason does not identify a cause.
func describeRefusal(reason mtls.Reason, names []string) string {
	certificate := func(one, several string) string {
		if len(names) == 1 {
			return "the certificate of " + subject(names, one, several)
		}
		return "the certificates of " + subject(names, one, several)
	}
	const configureTLS = ": give credentials to all nodes, or to none"
	switch reason {
	case mtls.ReasonExpired:
		return certificate("has", "have") + " expired: renew the certificates, or correct the clock of this host"
	case mtls.ReasonNotYetValid:
		return certificate("is", "are") + " not valid yet: synchronize the clocks of the hosts"
	case mtls.ReasonUnknownCA:
		return certificate("is", "are") + " from a CA that this node does not trust: compare ca.crt on the hosts"
	case mtls.ReasonOtherSecret:
		return "the secret of this node differs from that of " + commas(names) +
			": copy the cluster's current secret to all hosts"
	case mtls.ReasonWrongName:
		return "another node answers at the address of " + commas(names) +
			": compare the names and addresses in peers with the hosts"
	case mtls.ReasonWrongRole:
		return certificate("is", "are") + " not for a member: give each member a member's certificate"
	case mtls.ReasonRejected:
		return "the certificate of this node is rejected by " + commas(names) +
			`: run "dmutex status" or read the log there for the reason`
	case mtls.ReasonPlain:
		return "TLS is configured on this node, but not on " + commas(names) + configureTLS
	case mtls.ReasonTLS:
		return "TLS is configured on " + commas(names) + ", but not on this node" + configureTLS
	default:
		return ""
	}
}

// certificateProblem returns the diagnosis for a node whose own certificate is not valid at the
// given time, and an empty string for any other node.
func (c *Config) certificateProblem(now time.Time) string {
	if !c.hasCertificate() {
		return ""
	}
	switch valid := c.creds.Validity(); {
	case now.After(valid.CAUntil):
		return "the certificate of this node's CA has expired: replace the CA, and issue new certificates"
	case now.After(valid.Until):
		return "the certificate of this node has expired: renew it"
	case now.Before(valid.From):
		return "the certificate of this node is not valid yet: correct the clock of this host"
	}
	return ""
}

// addressProblem returns the diagnosis for a member that waits for its listen address, and an empty
// string for any other node.
func (w *network) addressProblem() string {
	if !w.port.AwaitsAddress() {
		return ""
	}
	return missingAddress(w.addr())
}

// missingAddress describes a listen address that this machine does not have.
func missingAddress(listen string) string {
	return "this member waits for its address " + listen + ", which this machine does not have: " +
		"bring up that interface, or listen on an address of this machine"
}

// diagnosedStatus returns the status of the core, and corrects the advice about the membership. The
// core reports silence for all nodes that it has not heard, whatever the reason.
func (l *loop) diagnosedStatus() node.Status {
	s := l.core.Status(l.now)
	m := &s.Membership
	if advice := l.initAdvice(&s); advice != "" {
		m.Pending = []string{advice}
		return s
	}
	if len(m.Pending) == 0 {
		return s
	}
	for name := range *l.node.monitor.addrs.Load() {
		isAwaited := func(p node.PeerStatus) bool {
			mayStillReply := p.Up || p.Dialing
			return p.Name == name && mayStillReply
		}
		switch {
		case l.node.isRefused(name):
			replaceSilence(m.Pending, name, "has no connection with this node")
		case slices.ContainsFunc(s.Peers, isAwaited):
			replaceSilence(m.Pending, name, "is being contacted")
		}
	}
	return s
}

// replaceSilence corrects the pending steps that say that the named node does not answer.
func replaceSilence(steps []string, name, state string) {
	for i, step := range steps {
		isAbout := strings.HasPrefix(step, name+" ") || strings.Contains(step, " "+name+", which ")
		if before, claims := strings.CutSuffix(step, "does not answer"); isAbout && claims {
			steps[i] = before + state
		}
	}
}

// updateDiagnosis notifies the waiting calls if the cause for missing members or the advice about a
// missing cluster has changed. The core reports only that the missing members have changed.
func (l *loop) updateDiagnosis(s *node.Status) {
	diagnosis := l.node.diagnosis(l.node.monitor.silent)
	joining := l.initAdvice(s)
	if diagnosis == l.diagnosis && joining == l.joining {
		return
	}
	l.diagnosis = diagnosis
	l.joining = joining
	for _, c := range l.calls {
		if len(c.reported.Missing) > 0 || len(c.reported.Starting) > 0 {
			c.report(c.reported)
		}
	}
}
