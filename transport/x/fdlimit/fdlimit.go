// Package fdlimit divides the file descriptors of the process, so that accepted connections cannot
// use all of them. Half are for connections to the agent's API, and a quarter are for connections
// from clients and unauthenticated peers. The last quarter is a reserve for the connections between
// members, outbound connections, files, lookups and the agent's monitoring listener.
//
// The functions read the limit at each call, because an operator can change it at any time.
package fdlimit

// API returns how many connections to the API may be open.
func API() int { return openFiles() / 2 }

// Peers returns how many connections from clients and unauthenticated peers may be open.
func Peers() int { return openFiles() / 4 }

// unlimited stands for a limit that is absent or unknown.
const unlimited = 1 << 30
