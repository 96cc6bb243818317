// Package admission keeps new calls from overloading the members, and from delaying the work for
// existing leases.
//
// Only a limited number of new calls may await their first answer. The limit grows while those
// answers are prompt, and shrinks while they are late, like the congestion window of TCP. The other
// calls wait in their own process, where they cost the members nothing.
//
// Waiting calls are served in the order of their arrival. Under a lasting overload, however, the
// oldest calls are about to give up, so the newest ones go first. The calls for one lock always
// keep their order.
//
// A node and the client of an agent each have a [Controller]. The server of an agent uses a [Queue]
// for the requests that its node has no room for yet.
//
// The types of this package read no clock, and are not safe for concurrent use. Their zero values
// are ready to use.
package admission
