package sockets

// MaxAPI returns how many connections to the API may be open.
func MaxAPI() int { return openFiles() / 2 }

// MaxPeers returns how many connections from clients and unauthenticated peers may be open.
func MaxPeers() int { return openFiles() / 4 }

// unlimited stands for a limit that is absent or unknown.
const unlimited = 1 << 30
