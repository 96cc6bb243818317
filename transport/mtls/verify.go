package mtls

import (
	"crypto/x509"
	"slices"
	"time"
)

// maxChain limits the certificates that a peer may present, because each one costs CPU time.
const maxChain = 8

// verifiedPeer is the result of verifying a certificate chain.
type verifiedPeer struct {
	id    Identity
	chain []*x509.Certificate // as presented, the leaf first
	usage x509.ExtKeyUsage
	until time.Time // when the chain expires

	caUntil time.Time // when the CAs of the chain expire
}

// verify verifies a presented chain against the trusted CAs for the given usage and time, and reads
// its identity. It replaces the standard verification, from which it differs only in ignoring host
// names.
func (s *state) verify(presented []*x509.Certificate, usage x509.ExtKeyUsage, now time.Time) (*verifiedPeer, error) {
	switch {
	case len(presented) == 0:
		return nil, Refusalf(ReasonNoCertificate, "give that node a certificate for this cluster")
	case len(presented) > maxChain:
		return nil, Refusalf(ReasonOther, "the peer presented %d certificates, but at most %d are allowed", len(presented), maxChain)
	}
	leaf := presented[0]
	id, err := IdentityOf(leaf)
	if err != nil {
		return nil, Refusalf(ReasonWrongName, "%v", err)
	}
	if leaf.IsCA {
		return nil, Refusalf(ReasonWrongRole, "the certificate of %s is also a CA, so its key could certify other nodes: "+
			"issue it with the basic constraint CA:FALSE", id)
	}
	options := x509.VerifyOptions{
		Roots: s.roots, Intermediates: x509.NewCertPool(), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage},
	}
	for _, cert := range presented[1:] {
		options.Intermediates.AddCert(cert)
	}
	chains, err := leaf.Verify(options)
	if err != nil {
		return nil, chainError(err, id.String(), now)
	}
	// An intermediate CA could give itself a dedicated name, and so evade its name constraints.
	if usesCommonName(leaf) && !slices.ContainsFunc(chains, func(chain []*x509.Certificate) bool { return len(chain) == 2 }) {
		return nil, Refusalf(ReasonWrongName, "%s is only in the common name, which requires that the issuer itself is in %s: "+
			"put the identity into a URI among the subject alternative names", id, CAFile)
	}
	// A member's certificate must have both usages, whichever one this connection needs. A client's
	// certificate lacks one of them, so it cannot pass for a member's at either end.
	if id.Role == RoleMember && !(slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageServerAuth) &&
		slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageClientAuth)) {
		return nil, Refusalf(ReasonWrongRole, "%s lacks an extended key usage: members need server and client authentication", id)
	}
	return &verifiedPeer{id: id, chain: presented, usage: usage, until: validUntil(chains, 0), caUntil: validUntil(chains, 1)}, nil
}

// validUntil returns the expiry of the chain that stays valid longest. It ignores the first skip
// certificates of each chain, but never the root.
func validUntil(chains [][]*x509.Certificate, skip int) time.Time {
	var latest time.Time
	for _, chain := range chains {
		end := slices.MinFunc(chain[min(skip, len(chain)-1):], func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
		if end.After(latest) {
			latest = end
		}
	}
	return latest
}
