package problem

import "time"

// Each problem has a constant and an entry below it. The comment of the constant gives the cause
// and the remedy, and is the source of docs/reference/CODES.md.

const (
	// memory is how long a failure that recurs counts as present after each occurrence.
	memory = 20 * time.Second

	syncClocks = "synchronize the clocks of all hosts, because jobs and the expiry of values depend on them"
	accepted   = "connections to $members are no longer refused"
)

// Catalog returns the entries of all problems. The caller owns the result.
func Catalog() []Kind {
	var all []Kind
	for _, group := range groups() {
		all = append(all, group()...)
	}
	return all
}

// groups returns the functions that build the catalog, so that [KindOf] can stop at a match.
func groups() []func() []Kind {
	return []func() []Kind{
		members, addresses, settings, certificates, handshakes, disks, limits, consequences, phases, unlisted,
	}
}

// These problems concern the contact with the members.
const (
	// A voter does not answer. Check its agent and the network, because one host cannot tell a
	// partition from a crash. If the host is gone for good, see
	// docs/operating/MEMBERS.md#replace-a-host.
	MemberDown = "member_down"
	// Too few members grant locks to this node. Bring back a majority. If they will never return,
	// see docs/operating/MEMBERS.md#a-majority-is-gone-for-good.
	NoQuorum = "no_quorum"
	// The node has not joined a cluster. Run `dmutex init` for a first start; see
	// docs/operating/OPERATING.md#the-first-start. If the cluster has existed before, check that
	// the state directories are mounted, or see docs/operating/BACKUP.md#restore.
	NoCluster = "no_cluster"
	// This member reaches the others, but they cannot reach it. Locks keep working without its
	// grants. Check its address in their `peers`, and the firewalls.
	Unreachable = "unreachable"
	// A connection to a member fails for a known reason, such as another cluster name, protocol
	// version or node at its address. Correct what the advice names.
	ConnectFailed = "connect_failed"
	// The replies of a member take too long for the lease TTL. Check its load and the network, or
	// raise `ttl`; see docs/operating/WAN.md.
	Slow = "slow"
	// A lease has waited long for its fencing token, which needs a majority of members that can
	// write. Start the members that are down, or repair the disks of the others.
	NoTokens = "no_tokens"
	// An authenticated node violates the protocol. Run the same version on all nodes, and report
	// the bug if that does not help.
	InvalidMessages = "invalid_messages"
)

func members() []Kind {
	return []Kind{{
		Code:     MemberDown,
		Class:    Absence,
		Text:     "$members does not answer",
		Advice:   "start the member or repair the network on $members$fact",
		Resolved: "$members answers again",
	}, {
		Code:     NoQuorum,
		Class:    Absence,
		Text:     "no lock can be acquired through $self",
		Advice:   "$fact",
		Resolved: "locks can be acquired through this node again",
	}, {
		Code:     NoCluster,
		Class:    Absence,
		Text:     "no lock can be acquired through $self",
		Advice:   "$fact",
		Resolved: "locks can be acquired through this node again",
	}, {
		Code:     Unreachable,
		Class:    Absence,
		Text:     "$members cannot reach $self at $fact",
		Advice:   "check that address, and that firewalls and NAT let TCP through",
		Resolved: "the other members reach this node again",
	}, {
		Code:     ConnectFailed,
		Text:     "$self cannot connect to $members",
		Advice:   "$fact",
		Resolved: "connections to $members no longer fail",
	}, {
		Code:     Slow,
		Text:     "$members answers too slowly for the lease TTL",
		Advice:   "check its load and the network, or raise the lease TTL to eight times the round trip",
		Resolved: "$members answers in time again",
	}, {
		Code:     NoTokens,
		Text:     "no fencing tokens",
		Advice:   "$fact",
		Resolved: "no lease waits for its fencing token any more",
		Lasts:    2 * time.Second,
	}, {
		Code:     InvalidMessages,
		Text:     "$self drops invalid messages",
		Advice:   "$fact",
		Resolved: "no more invalid messages arrive",
		Lasts:    memory,
	}}
}

// These problems concern addresses and listeners.
const (
	// The member's listen address does not exist on its machine. Bring up that interface, or
	// correct `peers` or `listen`.
	AddressMissing = "address_missing"
	// The host name on which the node or its API listens now has another address. Restart the node.
	AddressMoved = "address_moved"
	// The agent's own address has changed in `peers`. Restart the agent, or undo the change.
	AddressEdited = "address_edited"
	// The file with the last known addresses cannot be written. Repair the state directory.
	AddressesUnsaved = "addresses_unsaved"
	// Lookups have failed for 20 seconds, or the name server has denied a name for 90 seconds.
	// Check the spelling in `peers`, and the name server.
	Unresolved = "unresolved"
	// The node or its API lacks file descriptors or memory, so others may consider it down. See
	// docs/operating/OPERATING.md#open-files.
	AcceptFailed = "accept_failed"
	// The agent cannot listen on the address in `monitoring`. Correct the address or free the port,
	// and reload.
	MonitoringFailed = "monitoring_failed"
	// Another process listens on the API's port. The socket still works, and the agent opens the
	// port once it is free. Find that process with `ss -tlnp`, because it can pose as the agent there.
	PortTaken = "port_taken"
	// The API's socket was deleted, and the agent cannot create it again. `/healthz` returns 503.
	// Restart the agent, and exclude the socket's directory from cleanups.
	SocketLost = "socket_lost"
	// The cluster has credentials, but this API has neither a socket nor TLS. Any user of the machine
	// can call it, or take its port during a restart. Add the socket to `api`; see
	// docs/operating/ACCESS.md.
	NoSocket = "no_socket"
)

func addresses() []Kind {
	return []Kind{{
		Code:     AddressMissing,
		Class:    Cause,
		Text:     "$self waits for its address $fact, which its machine does not have",
		Advice:   "bring up that interface, or listen on another address",
		Resolved: "the address of this member has appeared",
	}, {
		Code:   AddressMoved,
		Text:   "$self listens on an outdated address",
		Advice: "$fact, so restart it",
	}, {
		Code:     AddressEdited,
		Text:     "$self listens on an outdated address",
		Advice:   "the new peers ask for $fact, so restart it",
		Resolved: "the peers have the address of this node again",
	}, {
		Code: AddressesUnsaved,
		Text: "$self cannot save the addresses of host names, so its next start may have to wait for a name" +
			" server",
		Advice:   "$fact",
		Resolved: "the addresses of host names are saved again",
		Lasts:    2 * time.Second,
	}, {
		Code:     Unresolved,
		Text:     "the host ${name|names} of $members cannot be resolved",
		Advice:   "the last known addresses are used, if there are any ($fact)",
		Resolved: "the host names of all members are resolved again",
	}, {
		Code:     AcceptFailed,
		Text:     "$self cannot accept connections",
		Advice:   "$fact",
		Resolved: "connections are accepted again",
		Lasts:    memory,
	}, {
		Code:     MonitoringFailed,
		Text:     "$self cannot serve metrics and health checks, but locks are not affected",
		Advice:   "$fact",
		Resolved: "metrics and health checks are served as configured again",
	}, {
		Code:     PortTaken,
		Text:     "$self serves its API only on its socket, because another process listens on $fact",
		Advice:   `stop that process, or choose another port in the setting "api"`,
		Resolved: "the API listens on its port again",
	}, {
		Code:     SocketLost,
		Text:     "$self has lost its API socket, so no new local caller reaches it",
		Advice:   "restart it ($fact)",
		Resolved: "the API has its socket again",
	}, {
		Code:   NoSocket,
		Text:   "$self has no API socket, so every user of its machine can call it or pose as it",
		Advice: `change its setting "api" to "$fact", and restart it`,
	}}
}

// These problems concern the identities and the settings of the nodes.
const (
	// A member has incompatible settings. Run `dmutex agent --check` on both nodes. `cluster` and
	// `max-clock-drift` must be equal, and so must the members' `ttl`.
	ConfigMismatch = "config_mismatch"
	// An authenticated node that is not a member has incompatible settings. Correct its settings,
	// or stop it.
	ClientMismatch = "client_mismatch"
	// Two processes run under one member's name. Stop the clone, or the second host with these
	// credentials.
	Duplicate = "duplicate"
	// A node in `peers` belongs to another cluster. Check `peers` on both nodes.
	OtherCluster = "other_cluster"
	// Some members have a state directory, and others have none. Give one to every member.
	MixedDirectories = "mixed_directories"
	// Half of the voters or more run with new state directories. Mount the right volumes, or see
	// docs/operating/MEMBERS.md#a-majority-is-gone-for-good.
	MajorityLost = "majority_lost"
	// The agent's settings, credentials, certificate or API tokens have become invalid. Fix the
	// file and reload, because the next start would fail.
	ReloadFailed = "reload_failed"
	// A setting has changed that a reload cannot apply. Restart the agent, or undo the change and
	// reload.
	RestartNeeded = "restart_needed"
	// A wall clock differs from those of a majority by more than a minute. Synchronize it, or jobs
	// and values can fail.
	ClockWrong = "clock_wrong"
	// The wall clocks of the members differ by more than a minute, and no majority shows which is
	// right. Synchronize them.
	ClocksDisagree = "clocks_disagree"
)

func settings() []Kind {
	return []Kind{{
		Code:     ConfigMismatch,
		Class:    Absence,
		Text:     "$members runs with other settings, and cannot exchange locks with $self",
		Advice:   "compare the cluster name, the lease TTL and the clock drift on $self and on $members",
		Resolved: "the node with other settings has stopped or was corrected",
	}, {
		Code:     ClientMismatch,
		Text:     "$fact runs with other settings, and cannot exchange locks with $self",
		Advice:   "compare the cluster name and the clock drift on both",
		Resolved: "the node with other settings has stopped or was corrected",
		Lasts:    memory,
	}, {
		Code:     Duplicate,
		Text:     "$members runs twice",
		Advice:   "stop one of the two processes",
		Resolved: "no member runs twice any more",
	}, {
		Code:     MixedDirectories,
		Text:     "$members has $fact state directory, unlike $self",
		Advice:   "give one to every member or to none",
		Resolved: "the conflict with $members is over",
	}, {
		Code:     OtherCluster,
		Text:     "$members belongs to another cluster",
		Advice:   "$fact",
		Resolved: "the conflict with $members is over",
	}, {
		Code: MajorityLost,
		Text: "$members ${has lost its state directory|have lost their state directories}, and too few " +
			"voters remain to add new ones",
		Advice: `a copy or a backup counts as lost; if the originals are gone for good, use "dmutex recover" ` +
			"as docs/operating/MEMBERS.md describes",
		Resolved: "enough voters have their state directories again",
	}, {
		Code:     ReloadFailed,
		Text:     "$self could not reload its $fact",
		Advice:   "correct what its log names, and reload",
		Resolved: "the files have been reloaded",
	}, {
		Code:     RestartNeeded,
		Text:     "$self needs a restart",
		Advice:   "$fact changed in the file, but the agent still uses the old values",
		Resolved: "this agent no longer needs a restart",
	}, {
		Code:     ClockWrong,
		Text:     "the clock of $members is $fact the members",
		Advice:   syncClocks,
		Resolved: "the clock of $members no longer differs from those of a majority",
	}, {
		Code:     ClocksDisagree,
		Text:     "the clocks of the members disagree by $fact",
		Advice:   syncClocks,
		Resolved: "the clocks of a majority of the members agree again",
	}}
}

// These problems concern the node's own certificates.
const (
	// The certificate in `keys` or its CA expires within 14 days. See
	// docs/operating/KEYS.md#renew-the-certificates.
	CertificateExpires = "certificate_expires"
	// No other node accepts this node. See docs/operating/KEYS.md#renew-the-certificates.
	CertificateExpired = "certificate_expired"
	// All certificates of the CA have ended with it. See docs/operating/KEYS.md#replace-the-ca.
	CAExpired = "ca_expired"
	// The certificate's validity begins after the time on this host's clock. Correct that clock, or
	// the clock of the CA.
	CertificateEarly = "certificate_early"
	// The function that a Go program has passed to `dmutex.Certificates` fails. Repair the issuer
	// before the previous certificate expires.
	RenewalFailed = "renewal_failed"
	// The certificate in `api-cert-file` expires within 14 days, or has expired. Replace that file
	// and `api-key-file`. The agent loads them within a minute.
	APICertificateExpires = "api_certificate_expires"
)

func certificates() []Kind {
	return []Kind{{
		Code:     CertificateExpires,
		Text:     "the certificate of $self expires in $fact",
		Advice:   "install a new certificate from your CA, or other nodes will reject $self",
		Resolved: "the certificate of this node no longer expires soon",
	}, {
		Code:     CertificateExpired,
		Class:    Cause,
		Text:     "the certificate of $self has expired",
		Advice:   "renew that certificate",
		Resolved: "the certificate of this node is valid again",
	}, {
		Code:     CAExpired,
		Class:    Cause,
		Text:     "the certificate of $self's CA has expired",
		Advice:   "replace the CA, and issue new certificates",
		Resolved: "the certificate of this node is valid again",
	}, {
		Code:     CertificateEarly,
		Class:    Cause,
		Text:     "the certificate of $self is not valid yet",
		Advice:   "correct the clock of $self",
		Resolved: "the certificate of this node is valid again",
	}, {
		Code:     RenewalFailed,
		Text:     "the program supplies no valid certificate, so $self uses the previous one until it expires",
		Advice:   "$fact",
		Resolved: "the program supplies a valid certificate again",
	}, {
		Code: APICertificateExpires,
		Text: "the API certificate of $self $fact",
		Advice: "replace the files in api-cert-file and api-key-file, because callers reject an expired " +
			"certificate",
		Resolved: "the certificate of the API was renewed",
	}}
}

// These problems explain why a member is `refused`.
const (
	// Two nodes share no secret. Copy the current secret to the host that lacks it, and reload its
	// agent; see docs/operating/KEYS.md.
	SecretMismatch = "secret_mismatch"
	// A member presents an expired certificate. See docs/operating/KEYS.md#renew-the-certificates.
	PeerExpired = "peer_expired"
	// A member's certificate is not valid yet by this host's clock. Synchronize the clocks.
	PeerEarly = "peer_early"
	// No CA in this node's `ca.crt` has signed a member's certificate. Compare that file on both
	// hosts.
	UnknownCA = "unknown_ca"
	// The certificate at a member's address names another node or cluster. One DNS name for all
	// members does not work, and an IP address needs the form NAME=ADDRESS. Correct `peers`, or give
	// that host its own certificate.
	WrongName = "wrong_name"
	// A member has a client's certificate, or lacks an extended key usage. Issue a member's
	// certificate; see docs/operating/KEYS.md.
	WrongRole = "wrong_role"
	// A member does not accept this node's certificate. Its log says why. Compare `ca.crt` on both
	// hosts.
	Rejected = "rejected"
	// A member runs without credentials. Give it the cluster's secret or its certificate.
	PeerPlaintext = "peer_plaintext"
	// This node runs without credentials. Give it the cluster's secret or its certificate.
	PeerTLS = "peer_tls"
)

func handshakes() []Kind {
	return []Kind{{
		Code:     SecretMismatch,
		Class:    Cause,
		Text:     "the secret of $self differs from that of $members",
		Advice:   "copy the cluster's current secret to all hosts",
		Resolved: accepted,
	}, {
		Code:     PeerExpired,
		Class:    Cause,
		Text:     "the ${certificate|certificates} of $members ${has|have} expired",
		Advice:   "renew the certificates, or correct the clock of $self",
		Resolved: accepted,
	}, {
		Code:     PeerEarly,
		Class:    Cause,
		Text:     "the ${certificate|certificates} of $members ${is|are} not valid yet",
		Advice:   "synchronize the clocks of the hosts",
		Resolved: accepted,
	}, {
		Code:     UnknownCA,
		Class:    Cause,
		Text:     "the ${certificate|certificates} of $members ${is|are} from a CA that $self does not trust",
		Advice:   "compare ca.crt on the hosts",
		Resolved: accepted,
	}, {
		Code:     WrongName,
		Class:    Cause,
		Text:     "another node answers at the address of $members",
		Advice:   "list each member in peers by its own name, as the members do",
		Resolved: accepted,
	}, {
		Code:     WrongRole,
		Class:    Cause,
		Text:     "the ${certificate|certificates} of $members ${is|are} not for a member",
		Advice:   "give each member a member's certificate",
		Resolved: accepted,
	}, {
		Code:     Rejected,
		Class:    Cause,
		Text:     "the certificate of $self is rejected by $members",
		Advice:   `run "dmutex status" or read the log there for the reason`,
		Resolved: accepted,
	}, {
		Code:     PeerPlaintext,
		Class:    Cause,
		Text:     "TLS is configured on $self, but not on $members",
		Advice:   "give credentials to all nodes, or to none",
		Resolved: accepted,
	}, {
		Code:     PeerTLS,
		Class:    Cause,
		Text:     "TLS is configured on $members, but not on $self",
		Advice:   "give credentials to all nodes, or to none",
		Resolved: accepted,
	}}
}

// These problems concern the state directory.
const (
	// A disk is full, broken or too slow. Values, jobs and fencing tokens need a majority that can
	// write. Free some space or repair the disk; see
	// docs/operating/OPERATING.md#the-state-directory. Do not restart the agent before that,
	// because it cannot save its leases.
	DiskFailing = "disk_failing"
	// The state directory has been moved, is in memory or on an overlay, is mounted with
	// nobarrier, or lacks file locks or birth times. See
	// docs/operating/BACKUP.md#move-to-new-volumes.
	DirectoryUnsafe = "directory_unsafe"
	// A member cannot record its longer lease TTL. Repair its disk.
	StartupOverdue = "startup_overdue"
	// A member cannot record a change of the voters, so it counts as down. Repair its disk.
	Behind = "behind"
)

func disks() []Kind {
	return []Kind{{
		Code:     DiskFailing,
		Text:     "on $members, the state directory is not writable",
		Advice:   "$fact",
		Resolved: "on $members, the state directory is writable again",
	}, {
		Code:     DirectoryUnsafe,
		Text:     "on $members, the state directory is unsafe",
		Advice:   "$fact",
		Resolved: "on $members, the state directory is in order again",
	}, {
		Code:     StartupOverdue,
		Text:     "$members cannot finish starting",
		Advice:   "it has a longer lease TTL than before, and must first write that to its state directory",
		Resolved: "$members has finished starting",
	}, {
		Code:     Behind,
		Text:     "$members is stuck at an older configuration",
		Advice:   "it must write the new one to its state directory",
		Resolved: "$members is no longer stuck at an older configuration",
	}}
}

// These problems concern the limits in docs/understanding/LIMITS.md.
const (
	// A member has reached its limit of locks. Hold fewer at a time; see
	// docs/understanding/LIMITS.md#sizes.
	LocksFull = "locks_full"
	// A member has reached its limit of client nodes. Let several programs share an agent.
	ClientsFull = "clients_full"
	// A member has refused authenticated clients. Allow it more open files; see
	// docs/operating/OPERATING.md#open-files.
	ConnectionsFull = "connections_full"
	// A member has refused this client for lack of room. That is normal for some seconds after a
	// restart. Otherwise follow the member's own status.
	MemberBusy = "member_busy"
	// A member's store is at least 75 % full. `dmutex values` lists what you can delete. Deleted
	// and expired values keep their places until every voter is up and can write, so repair or
	// remove a failed one.
	ValuesLow = "values_low"
	// Calls have been waiting for admission for 5 seconds, or a node has had no room for a caller.
	// Existing leases are normally not affected. See docs/understanding/LIMITS.md#overload.
	Overloaded = "overloaded"
)

func limits() []Kind {
	return []Kind{{
		Code:     LocksFull,
		Text:     "$members has no room for further locks",
		Advice:   "hold fewer locks at a time",
		Resolved: "$members has room for further locks again",
	}, {
		Code:     ClientsFull,
		Text:     "$members has no room for further clients",
		Advice:   "run fewer client nodes",
		Resolved: "$members has room for further clients again",
	}, {
		Code:     ConnectionsFull,
		Text:     "$members has had no room for some connections in the last minute",
		Advice:   "raise its limit of open files, or run fewer client nodes",
		Resolved: "$members has room for all connections again",
	}, {
		Code:     MemberBusy,
		Text:     "$members is busy, and has no room for a connection of $self",
		Advice:   `if that lasts, check "dmutex status" on a member`,
		Resolved: "$members is no longer busy",
	}, {
		Code: ValuesLow,
		Text: "$members has $fact values",
		Advice: `list them with "dmutex values", and delete some; repair or remove any voter that is down or ` +
			"cannot write, because deleted and expired names keep their places until then",
		Resolved: "$members has enough room for values again",
	}, {
		Code:     Overloaded,
		Text:     "$members is overloaded: $fact",
		Advice:   "make fewer calls, or give the members more CPU time or bandwidth",
		Resolved: "$members is no longer overloaded",
		Lasts:    time.Minute,
	}}
}

// These problems say what fails on this node.
const (
	// The members have no state directories. If you need more than locks, see
	// docs/programs/EMBED.md#with-or-without-a-state-directory.
	NoDirectories = "no_directories"
	// Locks work, but values, jobs or fencing tokens can fail. The other problems name the cause:
	// failing disks, a full store, slow members or wrong clocks.
	WritesFail = "writes_fail"
	// The node waits for its holders to finish. Use another agent.
	Stopping = "stopping"
	// `dmutex drain` keeps the agent from starting jobs. That ends by itself, or with `dmutex drain --for 0`.
	Drained = "drained"
	// The node admits no further caller. Use another agent, or see
	// docs/understanding/LIMITS.md#overload.
	CallsFull = "calls_full"
	// Too many members have no room for this client. Follow the status of a member.
	CrowdedOut = "crowded_out"
	// This member cannot record a change of the voters. Repair its disk.
	Stuck = "stuck"
)

func consequences() []Kind {
	return []Kind{{
		Code:  NoDirectories,
		Class: Outage,
		Text:  "without state directories, there are no fencing tokens, values or jobs",
	}, {
		Code:  WritesFail,
		Class: Outage,
		Text:  "$fact",
	}, {
		Code:     Drained,
		Text:     "$self is drained, so it starts no job",
		Advice:   `to end that early, run "dmutex drain --for 0" on $self`,
		Resolved: "this node starts jobs again",
	}, {
		Code:  Stopping,
		Class: Refusal,
		Text:  "$self acquires no lock, because it is shutting down",
	}, {
		Code:  CallsFull,
		Class: Refusal,
		Text: "$self acquires no lock, because it has reached its limit of callers that hold a lock or wait" +
			" for one",
	}, {
		Code:  CrowdedOut,
		Class: Refusal,
		Text:  "$self acquires no lock, because $members ${is|are} busy",
	}, {
		Code:  Stuck,
		Class: Refusal,
		Text: "$self acquires no lock, because it is stuck at an older configuration, and must write the " +
			"new one to its state directory",
	}}
}

// These are the normal reasons why a node is not ready.
const (
	// The member waits until the leases of its previous process have expired; see
	// docs/reference/TIMES.md.
	Starting = "starting"
	// The node has yet to exchange messages with a majority. That takes a few round trips.
	Connecting = "connecting"
	// The member waits to be added. If that lasts, follow the "Pending" lines of `dmutex members`.
	Learner = "learner"
	// The member has just joined, and already grants locks. Wait before you replace the next one.
	Unsettled = "unsettled"
)

func phases() []Kind {
	return []Kind{{
		Code:  Starting,
		Class: Phase,
		Text:  "this member is in its startup wait, and grants no new lock $fact",
	}, {
		Code:   Connecting,
		Class:  Phase,
		Text:   "$self is still connecting to the members",
		Advice: "it waits for $members",
	}, {
		Code:   Learner,
		Class:  Phase,
		Text:   "this member is not a voter yet",
		Advice: "$fact",
	}, {
		Code:  Unsettled,
		Class: Phase,
		Text:  "this new voter is still joining",
	}}
}

// These problems last, but appear only in the log.
const (
	// A peer has failed the handshake. If the address belongs to one of your nodes, follow the
	// status there.
	InboundRefused = "inbound_refused"
	// Too many connections have not authenticated yet. Block unknown hosts from the port.
	HandshakesFull = "handshakes_full"
	// Too few members extend a lease of this node. Bring back the members that the line names.
	NotRenewed = "not_renewed"
	// The callers of a semaphore pass different limits, and the highest applies. Use one limit
	// everywhere.
	LimitsDiffer = "limits_differ"
	// More than 16 locks have one of the two previous problems. Follow the lines about the first ones.
	LocksOmitted = "locks_omitted"
)

func unlisted() []Kind {
	return []Kind{{
		Code:     InboundRefused,
		Class:    LogOnly,
		Text:     "inbound connection refused",
		Advice:   "$fact",
		Resolved: "no such inbound connection has recently been refused",
	}, {
		Code:     HandshakesFull,
		Class:    LogOnly,
		Text:     "$self has had no room for some handshakes in the last minute",
		Advice:   "raise its limit of open files, or block unknown hosts from its port",
		Resolved: "this node has room for all handshakes again",
	}, {
		Code:     NotRenewed,
		Class:    LogOnly,
		Text:     "the lease has not been renewed, and will be lost unless members answer",
		Resolved: "the lease is renewed again",
	}, {
		Code:     LimitsDiffer,
		Class:    LogOnly,
		Text:     "$fact",
		Resolved: "no caller has recently waited behind a caller with another limit",
	}, {
		Code:     LocksOmitted,
		Class:    LogOnly,
		Text:     "the log omits further locks with the problem $fact",
		Resolved: "no further lock has recently had the problem $fact",
	}}
}

// These are incidents. They happen once, so they appear only in the log, each with its own text.
const (
	// A start or a reload has found something unusual in the settings, the host names, the host or
	// its file system. Follow the message, unless you have chosen that setup.
	Setup = "setup"
	// The node has dropped an incomplete write, set the values of another cluster aside, or joined as
	// a new member because its state directory is a copy. Follow the message.
	StateRepaired = "state_repaired"
	// Leases could not be passed to the next process. Correct the cause before the next restart;
	// see docs/operating/OPERATING.md#restart.
	UncleanRestart = "unclean_restart"
	// The node stops, because another process runs under its name. Stop the clone, or the second
	// host with these credentials.
	Replaced = "replaced"
	// A job, a caller that holds another lock, or a closing node has waited long for a lock. Check
	// whether the holder hangs, or whether two callers wait for each other.
	LongWait = "long_wait"
	// A Go program has dropped a lease without Unlock. Fix the call that the message names, and
	// force an unlock.
	LeaseDropped = "lease_dropped"
	// The callers of a job disagree on the time, the time zone or the period. Synchronize their
	// clocks, and give them one period with a zone.
	JobTime = "job_time"
	// A job could not start, and `dmutex jobs` may not show that. The message names the cause.
	MissUnrecorded = "miss_unrecorded"
	// Too many leases began or ended for the log of holders, which is therefore incomplete. Locks
	// are not affected.
	HoldersOmitted = "holders_omitted"
	// The API has refused requests without a valid API token or permission. The log names the user or
	// the address of the latest caller. Give that caller access, or block it.
	Unauthorized = "unauthorized"
	// The API has refused a caller as overloaded. The line names the limit, at most once a minute.
	CallerRefused = "caller_refused"
	// An operator has requested a forced unlock. The line is for audits, and needs no action.
	ForcedUnlock = "forced_unlock"
)
