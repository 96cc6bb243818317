// Package status describes the state of a dmutex cluster: its members, its locks and their holders.
//
// The same types are returned by the library (dmutex.Node.Status and dmutex.Node.Inspect), served
// as JSON by the agent's HTTP API, and returned by package client. They are plain data, and the
// caller owns every value that it receives.
//
// The package also defines the other bodies of the HTTP API, such as [AcquireRequest] and
// [LeaseResponse]. The body of an error response is client.Error.
//
// Later versions may add fields. A field is only removed or redefined when [Version] changes.
package status

// Version is the version of the JSON representation.
const Version = 1
