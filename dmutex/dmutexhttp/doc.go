// Package dmutexhttp serves the HTTP API, the status page and the probes of an embedded node. The
// agent runs the same server, so the dmutex commands, [dmutex.Connect] and the Python package also
// work against a program that uses this package.
//
// For operators on the same machine, one line is enough:
//
//	go func() { log.Print(dmutexhttp.ListenAndServe("", node)) }()
//
// For other machines, create a [Handler] with API tokens. Give it a listener with [Handler.Serve],
// or mount it on the program's own server. The commands need it at the root of an address. The
// status page, at /ui, also works below [http.StripPrefix].
//
// # Differences from an agent
//
// The leases of callers do not outlast a restart of the program. When the node closes, their
// holders are asked to step down, and can renew, write and release until the node has stopped.
//
// The program does not monitor the processes of its callers. The lock of a caller that has died is
// free when its lease expires, which takes 15 seconds by default.
package dmutexhttp
