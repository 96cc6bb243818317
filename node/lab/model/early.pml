/*
 * Leases whose first read travels with their Requests (V2 and V7), with one configuration.
 *
 * Each request has one ballot. It proposes that ballot early, or in a Read during its lease. The
 * leases follow each other in any order. The proof in node/lab/spec justifies two abstractions: a lock
 * has one holder at a time, and a requester counts only grants that their members still have.
 *
 * Properties: a lease reads the latest finished write or a successor of it, even if it writes
 * nothing. No member has a record above the ballot of a holder, so V5 never ends a healthy lease.
 *
 * Promises are durable and configurations may change as in values.pml, which lets a member promise
 * at any time and assumes nothing about the lock.
 *
 * Parameters: HOSTS, which is 3 or 5, and BALLOTS. Each macro that begins with WITHOUT_ removes one
 * rule.
 */

#include "sets.pml"

/* This is always 0. Spin prints its name if an assertion fails. */
hidden byte stale_read;

#define MAX(a, b)   ((a) > (b) -> (a) : (b))
#define MAJORITY(s) (SIZE(s) > HOSTS / 2)

/* Host 0 is the root, and has the children 1 and 2. The hosts 3 and 4 are the children of 1. */
#if HOSTS == 5
#define LEFT(s) (SIZE((s) & (BIT(1) | BIT(3) | BIT(4))) >= 2)
#else
#define LEFT(s) ((s) >> 1 & 1)
#endif
#define TREE(s) (((s) & 1) + LEFT(s) + ((s) >> 2 & 1) >= 2)

/* The members. A record is the ballot that wrote it, or 0. */
byte mark[HOSTS], record[HOSTS];
byte reported[HOSTS]; /* The record that came with the present grant. */

/* The requests, by ballot. */
#define WAITING 0
#define READING 1
#define STORING 2
#define ENDED   3
byte phase[BALLOTS + 1];
byte early;                 /* The ballots that are proposed early. */
byte grants[BALLOTS + 1];   /* The hosts that grant the request. */
byte promises;              /* The hosts whose present grant came with a promise. */
byte content[BALLOTS + 1];  /* The bits that the ballot writes. */
bool storing[BALLOTS + 1];  /* Stores of the ballot may be in flight. */

/* The lease. */
byte holder, replied, found;
byte finished; /* The bits of the latest finished write. */

byte b, h, o; /* The ballot and the hosts of the current step. They are 0 between steps. */

#define IS_FREE(h) (!((grants[1] | grants[2] | grants[BALLOTS]) & BIT(h)))

inline pick_ballot() {
	if
	:: b = 1
	:: b = 2
	:: BALLOTS > 2 -> b = 3
	fi
}

/* A member accepts a proposal again if it has accepted no other number in between (R66). */
#define MAY_PROMISE (b > record[h] && b >= mark[h])

inline grant() {
	grants[b] = grants[b] | BIT(h);
	printf("host %d grants request %d\n", h, b);
	if
	:: early & BIT(b) && MAY_PROMISE ->
		mark[h] = b;
		promises = promises | BIT(h); reported[h] = record[h];
		printf("host %d promises ballot %d early, and reports record %d\n", h, b, record[h])
	:: else
	fi
}

/* A grant ends by a Yield, a Release or a timeout, at any time. */
inline revoke() {
	grants[b] = grants[b] & ~BIT(h);
	promises = promises & ~BIT(h); reported[h] = 0;
	printf("host %d no longer grants request %d\n", h, b)
}

/* Grants no longer matter once a lease has read, and they may end at any time anyway. */
inline drop_grants() {
	for (o : 0 .. HOSTS - 1) { reported[o] = (grants[b] & BIT(o) -> 0 : reported[o]) }
	promises = promises & ~grants[b]; grants[b] = 0
}

inline finish_read() {
	printf("request %d reads record %d\n", b, found);
	if
	:: finished & ~content[found] -> assert(stale_read)
	:: else
	fi;
	for (o : 0 .. HOSTS - 1) {
		if
		:: record[o] > b -> assert(stale_read)
		:: else
		fi
	}
	content[b] = content[found] | BIT(b);
	phase[b] = STORING; storing[b] = true; replied = 0; found = 0;
	drop_grants()
}

#define PROMISERS (promises & grants[b])

#if defined(WITHOUT_TREE)
#define COMMITS_EARLY MAJORITY(PROMISERS)
#elif defined(WITHOUT_MAJORITY)
#define COMMITS_EARLY TREE(PROMISERS)
#else
#define COMMITS_EARLY (TREE(PROMISERS) && MAJORITY(PROMISERS))
#endif

/* read_early takes the promises that came with the grants (V7). */
inline read_early() {
	for (o : 0 .. HOSTS - 1) {
		found = (PROMISERS & BIT(o) -> MAX(found, reported[o]) : found)
	}
	finish_read()
}

#ifdef WITHOUT_GRANTERS
#define INCLUDES_GRANTERS true
#else
#define INCLUDES_GRANTERS (TREE(replied & grants[b]) || MAJORITY(replied & grants[b]))
#endif

/* promise answers a Read of the holder (V2). */
inline promise() {
	mark[h] = b;
	found = MAX(found, record[h]);
	replied = replied | BIT(h);
	printf("host %d promises ballot %d\n", h, b)
}

inline end_lease() {
	phase[b] = ENDED; holder = 0; replied = 0; found = 0;
	drop_grants();
	printf("the lease of request %d ends\n", b)
}

/* A Store may arrive after its lease has ended (V4). */
inline store() {
	record[h] = b;
	printf("host %d stores record %d\n", h, b);
	if
	:: phase[b] == STORING ->
		replied = replied | BIT(h);
		if
		:: MAJORITY(replied) -> finished = content[b]; end_lease()
		:: else
		fi
	:: else
	fi
}

active proctype cluster() {
	atomic { select(o : 1 .. BIT(BALLOTS) - 1); early = o << 1; o = 0 } /* Some request is early. */
	do
	:: atomic {
		pick_host(h);
		pick_ballot();
		if
		:: IS_FREE(h) && phase[b] <= READING -> grant()
		:: grants[b] & BIT(h) -> revoke()
		:: h == 0 && holder == 0 && phase[b] == WAITING && (TREE(grants[b]) || MAJORITY(grants[b])) ->
			holder = b; phase[b] = READING;
			printf("request %d holds the lock\n", b)
		:: h == 0 && phase[b] == READING && early & BIT(b) && COMMITS_EARLY -> read_early()
		:: phase[b] == READING && !(early & BIT(b)) && b > mark[h] && b > record[h] -> promise()
		:: h == 0 && phase[b] == READING && MAJORITY(replied) && INCLUDES_GRANTERS -> finish_read()
		:: storing[b] && b >= mark[h] && b > record[h] -> store()
		:: h == 0 && holder == b -> end_lease()
		:: else
		fi;
		b = 0; h = 0; o = 0
	}
	od
}
