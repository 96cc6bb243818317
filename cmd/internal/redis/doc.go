// Package redis is the agent's door for programs that lock through Redis. docs/REDIS.md says what they can count on.
//
// A key is a lease of the cluster's lock of that name, with a value and an end. Only the agent that holds the
// lease knows the value; nothing is copied to others.
//
// A command, or a whole script, runs on drafts of its keys and never waits for the network. It first takes for granted that
// a key which this door does not have is free. Then the door asks the cluster: it takes the locks that were set, and looks at those
// that were only read. If somebody has one of them, the command runs again and finds it there. So a lock costs one round trip, whichever
// script asks for it, and a command that fails has changed nothing.
//
//	server.go       connections, and who may speak
//	resp.go         the wire format, and its limits
//	session.go      commands about the connection and the server
//	commands.go     commands about keys, on drafts
//	script.go       scripts, and what they may call
//	sandbox.go      the Lua interpreter, and its limits
//	transaction.go  from drafts to leases: when the door may say OK
//	store.go        the keys that this door has
package redis
