// Package status describes the state of a dmutex cluster: its members, its locks and their holders.
//
// Package dmutex returns these types, and the HTTP API serves them as JSON. They are plain data,
// and the caller owns every value that it receives.
//
// Later versions may add fields. A field is only removed or redefined when the Version of [Node]
// changes.
package status
