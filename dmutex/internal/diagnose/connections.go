package diagnose

import (
	"maps"
	"net"
	"slices"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/mtls"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// This file explains why connections fail.

// Diagnosis accounts for missing members in one text. It returns an empty string if nothing but
// their silence is known.
func (m *Monitor) Diagnosis(missing []string) string {
	causes, silent := m.causes(missing)
	if causes == nil {
		return ""
	}
	return explain.Diagnosis(causes, silent)
}

// causes returns why this node cannot connect to some of the missing members, and the members
// about which nothing but their silence is known.
func (m *Monitor) causes(missing []string) (causes []problem.Finding, silent []string) {
	if len(missing) == 0 {
		return nil, nil
	}
	if own := m.ownCause(); own.Code != "" {
		return []problem.Finding{own}, nil
	}
	refused := make(map[string][]string)
	for _, name := range missing {
		code := codeOfRefusal(m.subject.Network.Refusal(name))
		refused[code] = append(refused[code], name)
	}
	for _, code := range slices.Sorted(maps.Keys(refused)) {
		if code != "" {
			causes = append(causes, problem.New(code, "", refused[code]...))
		}
	}
	return causes, refused[""]
}

// ownCause returns the problem for which this node can connect to no member, or zero.
func (m *Monitor) ownCause() problem.Finding {
	if addr := m.subject.Network.MissingAddress(); addr != "" {
		return problem.New(problem.AddressMissing, addr, m.subject.Name)
	}
	return problem.New(CheckCertificate(m.subject.Credentials), "", m.subject.Name)
}

// isRefused reports whether there is a known cause for which this node cannot connect to a member.
func (m *Monitor) isRefused(name string) bool {
	causes, _ := m.causes([]string{name})
	return name != m.subject.Name && causes != nil
}

// codeOfRefusal returns the problem behind a failed handshake, or "" if the reason identifies none.
func codeOfRefusal(reason mtls.Reason) string {
	switch reason {
	case mtls.ReasonExpired:
		return problem.PeerExpired
	case mtls.ReasonNotYetValid:
		return problem.PeerEarly
	case mtls.ReasonUnknownCA:
		return problem.UnknownCA
	case mtls.ReasonOtherSecret:
		return problem.SecretMismatch
	case mtls.ReasonWrongName:
		return problem.WrongName
	case mtls.ReasonWrongRole:
		return problem.WrongRole
	case mtls.ReasonRejected:
		return problem.Rejected
	case mtls.ReasonPlain:
		return problem.PeerPlaintext
	case mtls.ReasonTLS:
		return problem.PeerTLS
	default:
		return ""
	}
}

// CheckCertificate returns the code of the problem if the certificate in creds is not valid now.
// Otherwise, and if creds is nil, it returns an empty string.
func CheckCertificate(creds *mtls.Credentials) string {
	if creds == nil || creds.Validity().Until.IsZero() {
		return ""
	}
	switch valid := creds.Validity(); {
	case time.Now().After(valid.CAUntil):
		return problem.CAExpired
	case time.Now().After(valid.Until):
		return problem.CertificateExpired
	case time.Now().Before(valid.From):
		return problem.CertificateEarly
	}
	return ""
}

// TLSRefused logs a connection that was refused during the TLS handshake.
func (m *Monitor) TLSRefused(e mtls.Error, peer string, addr net.Addr, inbound bool) {
	fields := status.Event{Node: peer, Addr: addr.String()}
	switch code := codeOfRefusal(e.Reason); {
	case CheckCertificate(m.subject.Credentials) != "": // No connection can succeed, and the log says why.
	case inbound: // The dialer can claim any name, so the name is not part of the key.
		m.conditions.observe(string(e.Reason), problem.New(problem.InboundRefused, e.Error()), 0, fields)
	case code != "":
		fields.Err = &e
		m.conditions.observe(peer, problem.New(code, "", peer), 0, fields)
	case e.Reason == mtls.ReasonByPeer: // A member that is stopping also refuses connections.
		fields.Addr = m.addresses(peer)
		m.conditions.observe(peer, connectFailed(peer, &e), restartTime, fields)
	default:
		m.DialFailed(peer, &e, 0)
	}
}

// HandshakeMismatch logs a node of another cluster, version or name.
func (m *Monitor) HandshakeMismatch(e transport.MismatchError) {
	if e.Inbound {
		refused := problem.New(problem.InboundRefused, e.Error())
		m.conditions.observe(string(e.Kind), refused, 0, status.Event{Node: e.Peer})
	} else {
		m.DialFailed(e.Peer, e, 0)
	}
}

// DialFailed records why a connection to a member has failed. The status shows the cause while the
// member is missing, and the log once the failures have continued for delay.
func (m *Monitor) DialFailed(name string, cause error, delay time.Duration) {
	f := connectFailed(name, cause)
	m.dialFailures.put(name, f, quietPeriod)
	m.conditions.observe(name, f, delay, status.Event{Node: name, Addr: m.addresses(name)})
}

func connectFailed(name string, cause error) problem.Finding {
	return problem.New(problem.ConnectFailed, Reportable(cause.Error()), name)
}

// onPort names the port of silent members, because a firewall that drops packets looks like a dead
// host. The result continues a sentence, and is empty if the members have no addresses.
func (m *Monitor) onPort(names ...string) string {
	var ports []string
	for _, name := range names {
		if _, port, err := net.SplitHostPort(m.addresses(name)); err == nil && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	if ports == nil {
		return ""
	}
	return " on TCP port " + commas(ports)
}

// whyUnconnected returns why this node has recently failed to connect to a member, if it knows more
// than that the member does not answer. It returns an empty string otherwise.
func (m *Monitor) whyUnconnected(name string) string {
	if f, failed := m.dialFailures.all()[name]; failed {
		return f.Fact
	}
	// Only the latest attempt counts, because a member that dies also closes its connections.
	if reason := m.subject.Network.Refusal(name); reason == mtls.ReasonByPeer {
		return string(reason) + ": see the log of that node"
	}
	if addr := m.addresses(name); addr != "" {
		if _, err := m.subject.Network.LookupFailure(addr); err != nil {
			return Reportable(advice.Add(err).Error())
		}
	}
	return ""
}
