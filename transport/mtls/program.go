package mtls

import (
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// callTimeout is how long a handshake waits for a function of the program. Both ends may have to
	// wait, and must still finish within the 5 seconds of a handshake.
	callTimeout = time.Second
	// firstCallTimeout applies to the first request for the certificate, which the program may have
	// to obtain from its CA.
	firstCallTimeout = 10 * time.Second
	// maxCalls limits the calls of each function that have not returned.
	maxCalls = 256
	// minRenewalDelay is the shortest time between two checks for a renewed certificate.
	minRenewalDelay = time.Second
)

// errCallFailed means that a function of the program has panicked, or has not returned in time.
var errCallFailed = errors.New("the program's function")

// Program describes certificates that the embedding program issues, renews and interprets. It is
// immutable.
type Program struct {
	roots    *x509.CertPool
	curves   []tls.CurveID
	get      func() (*tls.Certificate, error)
	identify func(*x509.Certificate) (Identity, error)
}

// NewProgram takes the CAs, the curves and the source of the certificate from config. The function
// identify returns the role and the name that a verified certificate permits. An empty name permits
// any name, and the role of a member also permits that of a client.
func NewProgram(config *tls.Config, identify func(*x509.Certificate) (Identity, error)) (*Program, error) {
	switch {
	case config == nil:
		return nil, errors.New("the TLS configuration is nil: pass one with the CAs and this node's certificate")
	case config.RootCAs == nil:
		return nil, errors.New("the TLS configuration has no RootCAs: set them to the CAs that certify the nodes")
	case config.VerifyPeerCertificate != nil, config.VerifyConnection != nil:
		return nil, errors.New("the node would not call VerifyPeerCertificate or VerifyConnection: " +
			"unset them, and make their checks in the function that identifies a certificate")
	}
	get := certificateSource(config)
	if get == nil {
		return nil, errors.New(
			"the TLS configuration has no certificate: set Certificates, GetCertificate or GetClientCertificate")
	}
	return &Program{
		roots:    config.RootCAs.Clone(),
		curves:   slices.Clone(config.CurvePreferences),
		get:      get,
		identify: identify,
	}, nil
}

// certificateSource returns the function that yields the node's certificate, or nil. A node has one
// certificate for all peers and both directions, so the requests describe no real connection.
func certificateSource(config *tls.Config) func() (*tls.Certificate, error) {
	schemes := []tls.SignatureScheme{
		tls.ECDSAWithP256AndSHA256, tls.ECDSAWithP384AndSHA384, tls.ECDSAWithP521AndSHA512,
		tls.Ed25519, tls.PSSWithSHA256, tls.PSSWithSHA384, tls.PSSWithSHA512,
	}
	forClient := config.GetClientCertificate
	forServer := config.GetCertificate
	switch {
	case forClient != nil:
		return func() (*tls.Certificate, error) {
			return forClient(&tls.CertificateRequestInfo{Version: tls.VersionTLS13, SignatureSchemes: schemes})
		}
	case forServer != nil:
		return func() (*tls.Certificate, error) {
			return forServer(&tls.ClientHelloInfo{
				SupportedVersions: []uint16{tls.VersionTLS13},
				SignatureSchemes:  schemes,
				SupportedProtos:   []string{Protocol},
			})
		}
	case len(config.Certificates) > 0:
		pair := config.Certificates[0]
		return func() (*tls.Certificate, error) { return &pair, nil }
	}
	return nil
}

// program is the use of a Program by one node.
type program struct {
	source *Program

	cluster     string
	getting     chan struct{} // has an element for each call of get that has not returned
	identifying chan struct{} // has an element for each call of identify that has not returned

	latest  atomic.Pointer[ownCertificate] // the certificate that handshakes present
	failure atomic.Pointer[error]          // why the latest request yielded no usable certificate
}

// ownCertificate is a certificate that the program has supplied for this node.
type ownCertificate struct {
	verified *verifiedPeer

	pair *tls.Certificate
}

// FromProgram asks the program for its certificate, and verifies it as a peer would. It blocks for
// about 10 seconds at most. Like [Load], it accepts a certificate that is valid at another time.
func FromProgram(p *Program, cluster string) (*Credentials, error) {
	s := &state{roots: p.roots, config: newConfig(), changed: make(chan struct{})}
	s.config.CurvePreferences = p.curves
	s.program = &program{
		source:      p,
		cluster:     cluster,
		getting:     make(chan struct{}, maxCalls),
		identifying: make(chan struct{}, maxCalls),
	}
	own, err := s.fetch(firstCallTimeout)
	if own == nil {
		return nil, err
	}
	s.id = own.verified.id
	s.untimely = err
	s.program.latest.Store(own)
	return holding(s), nil
}

// fetch asks the program for its certificate. It returns a certificate together with an error if
// the certificate is valid only at another time.
func (s *state) fetch(timeout time.Duration) (*ownCertificate, error) {
	p := s.program
	got, err := call(p.getting, timeout, p.source.supply)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the program has supplied no certificate: %w", err)
	case len(got.pair.Certificate) == 0 || got.pair.PrivateKey == nil:
		return nil, errors.New("the program has supplied an empty certificate, or one without a private key")
	}
	chain, err := x509.ParseCertificates(slices.Concat(got.pair.Certificate...))
	if err != nil {
		return nil, fmt.Errorf("this node's certificate: %w", err)
	}
	if len(chain) == 0 || !certifies(chain[0], got.public) {
		return nil, errors.New("the program has supplied a private key that does not belong to its certificate")
	}
	latest := p.latest.Load()
	if latest != nil && slices.EqualFunc(chain, latest.verified.chain, (*x509.Certificate).Equal) {
		return &ownCertificate{latest.verified, &got.pair}, nil // The key may have a new handle.
	}
	own, err := s.verifyOwn("this node's certificate", chain, nil)
	if own == nil {
		return nil, err
	}
	return &ownCertificate{own, &got.pair}, err
}

// supplied is a copy of the program's certificate, which the program may change in place.
type supplied struct {
	pair   tls.Certificate
	public crypto.PublicKey // that of the private key, or nil if the key cannot sign
}

// supply runs the program's code: its source of certificates, and a method of its key.
func (p *Program) supply() (supplied, error) {
	pair, err := p.get()
	if err != nil || pair == nil {
		return supplied{}, err
	}
	got := supplied{pair: *pair}
	if key, ok := pair.PrivateKey.(crypto.Signer); ok {
		got.public = key.Public()
	}
	return got, nil
}

// certifies reports whether a certificate is for a public key.
func certifies(cert *x509.Certificate, public crypto.PublicKey) bool {
	key, ok := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	return ok && key.Equal(public)
}

// renew asks the program for its certificate, and returns the one to present. That is the previous
// one unless the new one is valid for this node.
func (s *state) renew() *ownCertificate {
	p := s.program
	own, err := s.fetch(callTimeout)
	if err == nil {
		err = checkReplacement(own.verified.id, s.id)
	}
	if err != nil {
		p.failure.Store(&err)
		return p.latest.Load()
	}
	p.failure.Store(nil)
	p.latest.Store(own)
	return own
}

// identifyByProgram returns the identity that the program assigns to a chain. The program never
// sees a certificate that does not verify.
func (s *state) identifyByProgram(presented []*x509.Certificate, now time.Time) (Identity, error) {
	p := s.program
	leaf := presented[0]
	if _, err := s.buildChains(presented, RoleClient, now); err != nil {
		return Identity{}, s.chainError(err, describe(leaf), now)
	}
	id, err := call(p.identifying, callTimeout, func() (Identity, error) { return p.source.identify(leaf) })
	switch {
	case errors.Is(err, errCallFailed):
		return Identity{}, Refusalf(ReasonOther, "%s cannot be identified: %v", describe(leaf), err)
	case err != nil:
		return Identity{}, Refusalf(ReasonWrongName, "the program refuses %s: %v", describe(leaf), err)
	}
	return Identity{Cluster: p.cluster, Role: id.Role, Name: id.Name, mayBeClient: true}, nil
}

// describe names a certificate that has no identity yet.
func describe(cert *x509.Certificate) string {
	var uri string
	if len(cert.URIs) > 0 {
		uri = cert.URIs[0].String()
	}
	return fmt.Sprintf("the certificate of %.130q", cmp.Or(uri, cmp.Or(cert.DNSNames...), cert.Subject.CommonName))
}

// call runs a function of the program on a goroutine of its own, so that the function can neither
// crash nor block the caller. The goroutine has an element in running until the function returns.
func call[T any](running chan struct{}, timeout time.Duration, f func() (T, error)) (none T, err error) {
	type result struct {
		value T
		err   error
	}
	late := time.After(timeout)
	done := make(chan result, 1)
	select {
	case running <- struct{}{}:
	case <-late:
		return none, fmt.Errorf("%w has not returned from %d calls", errCallFailed, cap(running))
	}
	go func() {
		defer func() {
			<-running
			if p := recover(); p != nil {
				done <- result{err: fmt.Errorf("%w has panicked: %v", errCallFailed, p)}
			}
		}()
		value, err := f()
		done <- result{value, err}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-late:
		return none, fmt.Errorf("%w has not returned within %v", errCallFailed, timeout)
	}
}

// Renew asks the program for its certificate, as each handshake does. It blocks for a few seconds
// at most, and does nothing if the credentials are not a program's.
func (c *Credentials) Renew() {
	if s := c.current.Load(); s.program != nil {
		s.renew()
	}
}

// RenewalDue returns a channel that receives when Renew should be called. The channel is nil if the
// credentials are not a program's.
func (c *Credentials) RenewalDue() <-chan time.Time {
	switch {
	case c.current.Load().program == nil:
		return nil
	case c.RenewalFailure() != nil:
		return time.After(minRenewalDelay)
	}
	return halfwayTo(c.Validity().Until)
}

// RenewalFailure returns why the program's latest certificate is not in use, or nil. It does not
// block.
func (c *Credentials) RenewalFailure() error {
	p := c.current.Load().program
	if p == nil {
		return nil
	}
	return *cmp.Or(p.failure.Load(), new(error))
}

// halfwayTo returns a channel that receives when half of the time until an expiry has passed.
// Repeated checks at this pace find a renewal in time, however late the program renews.
func halfwayTo(expiry time.Time) <-chan time.Time {
	return time.After(max(time.Until(expiry)/2, minRenewalDelay))
}
