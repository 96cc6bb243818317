// Package status is the vocabulary of dmutex: its errors, problems, events and values, and the
// state of a cluster with its members, locks and holders.
//
// Package dmutex returns these types, and the HTTP API serves them as JSON. They are plain data,
// and the caller owns every value that it receives, except for an [Error].
//
// Programs should compare codes, because the wording of any text may change. Later versions may add
// fields and codes.
package status
