package wire

import "time"

// These headers accompany the calls that read or write a value or a job. They are headers because a
// GET has no body, and a URL may end up in a log.
const (
	// SecretHeader carries the secret of the lease.
	SecretHeader = "Lease-Secret"
	// ValueSecretHeader carries [LeaseResponse.ValueSecret], and replaces SecretHeader.
	ValueSecretHeader = "Value-Secret"
	// SequenceHeader carries the number that orders the calls under one lease.
	SequenceHeader = "Lease-Sequence"
)

// These preferences (RFC 7240) let an update take two calls and one sync. An agent may ignore them.
const (
	// PreferHeader carries the preferences.
	PreferHeader = "Prefer"
	// PreferValue asks an acquire call for [LeaseResponse.Tentative].
	PreferValue = "value"
	// PreferRelease asks a write to release the lock if it succeeds.
	PreferRelease = "release"
)

const (
	// StorageTimeout is the time within which an agent answers a call that reads or writes a value,
	// once it holds the lock.
	StorageTimeout = 15 * time.Second
	// MaxRetention is the longest TTL of a value: ten years.
	MaxRetention = 3650 * 24 * time.Hour
)
