package lab

import "github.com/treequorum/dmutex/dmutex/lab/testbed"

type (
	// Machine is a host on a [TCPNetwork]. It has an IP address, a clock, a disk and processes.
	Machine = testbed.Machine
	// Process is the view that one program has of its [Machine].
	Process = testbed.Process
	// Disk describes the faults of a machine's disk.
	Disk = testbed.Disk
	// Limits lowers those limits of a machine's nodes that a short test could not reach otherwise.
	Limits = testbed.Limits
)

// TCPNetwork is a set of machines that are connected by a model of TCP, on which whole programs can
// run in virtual time. [testbed.TCPNetwork] describes the model. Its methods are safe for
// concurrent use.
type TCPNetwork struct {
	*matrix

	tcp *testbed.TCPNetwork
}

var _ Faults = (*TCPNetwork)(nil)

// NewTCPNetwork returns a network with one machine for each name. The seed drives its random
// choices.
func NewTCPNetwork(seed uint64, names ...string) *TCPNetwork {
	m := newMatrix(LinksConfig{Members: names, Seed: seed})
	return &TCPNetwork{matrix: m, tcp: testbed.NewTCPNetwork(m.net, names...)}
}

// Machine returns the named machine. It panics if there is none.
func (n *TCPNetwork) Machine(name string) *Machine { return n.tcp.Machine(name) }

// Break implements [Faults]. Data that has not arrived yet is lost.
func (n *TCPNetwork) Break(a, b string) {
	n.check(a, b)
	n.tcp.Break(a, b)
}
