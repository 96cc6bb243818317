package gossip

import (
	"strconv"
	"strings"
	"time"

	"github.com/treequorum/dmutex/transport"
)

// The limits keep the encoded metadata within maxValueBytes, and with it the state of the largest
// cluster within one frame.
const (
	maxVersionBytes = 64
	maxAddrBytes    = 160
	maxSecretsBytes = 26 // Three fingerprints. A member with secrets sends no expiry.
)

// Metadata is what a member publishes about itself. A text that is too long or not printable is
// left out.
type Metadata struct {
	// Version is the version of dmutex that the member runs, at most 64 bytes.
	Version string
	// Addr is the member's host:port according to its own configuration, at most 160 bytes.
	Addr string
	// CertExpiry is when the member's certificate expires, in whole seconds. It is zero without a
	// certificate from the user's own CA.
	CertExpiry time.Time
	// Secrets has the fingerprints of the member's secrets, separated by spaces.
	Secrets string
}

// encode returns one field per line. A later version may append lines.
func (m Metadata) encode() []byte {
	var expiry string
	if !m.CertExpiry.IsZero() {
		expiry = strconv.FormatInt(m.CertExpiry.Unix(), 10)
	}
	fields := []string{
		printable(m.Version, maxVersionBytes),
		printable(m.Addr, maxAddrBytes),
		expiry,
		printable(m.Secrets, maxSecretsBytes),
	}
	return []byte(strings.Join(fields, "\n"))
}

// decodeMetadata leaves out every field that is missing or invalid.
func decodeMetadata(b []byte) Metadata {
	version, rest, _ := strings.Cut(string(b), "\n")
	addr, rest, _ := strings.Cut(rest, "\n")
	expiry, rest, _ := strings.Cut(rest, "\n")
	secrets, _, _ := strings.Cut(rest, "\n")
	m := Metadata{
		Version: printable(version, maxVersionBytes),
		Addr:    printable(addr, maxAddrBytes),
		Secrets: printable(secrets, maxSecretsBytes),
	}
	// A time after the year 9999 cannot be marshaled to JSON, so it would break the status page.
	const lastSecond = 253402300799
	if seconds, err := strconv.ParseInt(expiry, 10, 64); err == nil && seconds > 0 && seconds <= lastSecond {
		m.CertExpiry = time.Unix(seconds, 0).UTC()
	}
	return m
}

// printable returns text if it is safe to display and within the limit, and "" otherwise.
func printable(text string, maxBytes int) string {
	if transport.CheckText(text, 0, maxBytes) != "" {
		return ""
	}
	return text
}
