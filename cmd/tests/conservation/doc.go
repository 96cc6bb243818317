// Package conservation has only tests. They check that memory, goroutines and descriptors do not
// grow with history. They read those from the Go runtime and the operating system, and not from the
// gauges of dmutex.
//
// Each row of a table is one operation with one outcome. The test repeats the row under fresh names
// in a cluster that runs in virtual time, with a real agent. It measures while the nodes, the
// clients, their connections and some leases are still in use, so it also finds what those keep.
//
// Every route in docs/reference/openapi.json, and every function and method that
// docs/reference/api.txt lists for the packages dmutex and client, needs a row. Also add a row for
// each new outcome.
//
// The tests cannot detect a map that grows by less than 1 MiB if its entries point to nothing. They
// also do not reach the code with which the agent watches real processes.
//
// The tests run on Linux, and not with the race detector, which would make them take minutes.
//
// To find out what a leaking row keeps, compare the heap profiles of two measurements:
//
//	go test -tags slow ./cmd/tests/conservation -run Conservation/healthy \
//		-rows 'Connect, Mutex.Do:' -profiles /tmp
//	go tool pprof -top -base /tmp/before.pprof /tmp/after.pprof
package conservation
