/*
 * The value of one lock, while the voters change (V1 to V5, V9).
 *
 * Each ballot reads the value and adds a bit of its own. The model has no leases, so all ballots
 * may run at the same time.
 *
 * Property: of any two results that are reported to callers, one contains the other. No update is
 * lost then, and no read reports an update that later vanishes.
 *
 * The choice of a version is one step, because config.pml checks Paxos. A wiped member is a member
 * that stops, plus another host.
 *
 * Parameters: HOSTS, the number of FOUNDERS among them, VERSIONS and BALLOTS. CRASHES lets members
 * crash. Each macro that begins with WITHOUT_ removes one rule.
 */

#include "sets.pml"

/* This is always 0. Spin prints its name if the assertion fails. */
hidden byte lost_update;

#define MAX(a, b)      ((a) > (b) -> (a) : (b))
#define MAJORITY(s, v) (SIZE((s) & voters[v]) > SIZE(voters[v]) / 2)

/* The configurations. */
byte latest = 1;
byte voters[VERSIONS + 1], high_water[VERSIONS + 2];
byte deciders; /* The voters of the latest version that have agreed to the next one. */

/* The members. A record is the ballot that wrote it, or 0. */
byte named[HOSTS] = 1, promised[HOSTS], record[HOSTS], synced[HOSTS];
byte sources[HOSTS]; /* The voters from which a member has copied under the latest version. */

/* The writers, by ballot. */
#define READING 0
#define STORING 1
#define DONE    2
byte phase[BALLOTS + 1];
byte version[BALLOTS + 1], replied[BALLOTS + 1]; /* The round in progress. */
byte found[BALLOTS + 1];                         /* The newest record among the promises. */
byte content[BALLOTS + 1];                       /* The bits that the ballot writes. */
byte reported[BALLOTS + 1];                      /* The bits that its caller has learned. */

byte b, h, o; /* The ballot and the hosts of the current step. They are 0 between steps. */

inline pick_ballot() {
	if
	:: b = 1
	:: b = 2
	:: BALLOTS > 2 -> b = 3
	fi
}

/* report checks a result against all earlier ones. The top bit tells a result from none. */
inline report(bits) {
	reported[b] = (bits) | 128;
	for (o : 1 .. BALLOTS) {
		if
		:: reported[o] && (reported[o] & ~reported[b]) && (reported[b] & ~reported[o]) -> assert(lost_update)
		:: else
		fi
	}
}

/* A round counts the replies that name one version, which its first reply determines (V1). */
#ifdef WITHOUT_ONE_VERSION_PER_ROUND
#define COUNTS true
#else
#define COUNTS (replied[b] == 0 || version[b] == named[h])
#endif

inline count() {
	if
	:: replied[b] == 0 -> version[b] = named[h]
	:: else
	fi;
	replied[b] = replied[b] | BIT(h)
}

inline next_phase() {
	phase[b]++; replied[b] = 0; version[b] = 0; found[b] = 0
}

/* A writer may update what it has read, or repeat the write of an earlier ballot (V5). */
inline finish_read() {
	if
	:: content[b] = content[found[b]] | BIT(b)
	:: content[b] = content[found[b]] /* The caller only reads, so it writes the value back (V3). */
#ifdef WITHOUT_WRITE_BACK
		; report(content[b])
#endif
	:: select(o : 1 .. BALLOTS);
		if
#ifdef WITHOUT_CONFLICTS
		:: o < b && phase[o] == STORING -> content[b] = content[o]
#else
		:: o < b && phase[o] == STORING && found[b] <= o -> content[b] = content[o]
#endif
		:: else -> content[b] = content[found[b]] | BIT(b)
		fi
	fi;
	printf("ballot %d finds record %d, and writes the bits %d\n", b, found[b], content[b]);
	next_phase()
}

inline promise() {
	promised[h] = b;
	found[b] = MAX(found[b], record[h]);
	count();
	printf("host %d promises ballot %d under version %d\n", h, b, named[h]);
	if
	:: MAJORITY(replied[b], version[b]) -> finish_read()
	:: else
	fi
}

#ifdef WITHOUT_MARKS
#define MAY_STORE true
#else
#define MAY_STORE (b >= promised[h] && b >= record[h])
#endif

/* keep makes host h store a record, and sync it unless that rule is removed. */
inline keep(r) {
	record[h] = MAX(record[h], r);
#ifndef WITHOUT_SYNC
	synced[h] = record[h]
#endif
}

/* A Store may arrive after its round is complete, and its reply may be lost. */
inline store() {
	keep(b);
	printf("host %d stores record %d under version %d\n", h, b, named[h]);
	if
	:: phase[b] == STORING && COUNTS ->
		count();
		if
		:: MAJORITY(replied[b], version[b]) -> report(content[b]); next_phase()
		:: else
		fi
	:: true
	fi
}

#ifdef WITHOUT_WAITING_FOR_SOURCES
#define IS_SOURCE(o) (voters[latest] & BIT(o))
#else
#define IS_SOURCE(o) (voters[latest] & BIT(o) && named[o] == latest)
#endif

#ifdef WITHOUT_TRANSFER
#define HAS_COPIED true
#else
#define HAS_COPIED (latest == 1 || MAJORITY(sources[h], latest))
#endif

/* copy lets a voter of the latest version read the record of another one (V9). */
inline copy() {
	pick_host(o);
	if
	:: IS_SOURCE(o) ->
		keep(record[o]);
		sources[h] = sources[h] | BIT(o);
		sources[h] = (HAS_COPIED -> voters[latest] : sources[h]); /* This merges equivalent states. */
		printf("host %d copies from host %d\n", h, o)
	:: else
	fi
}

/* decide lets a voter agree to the next version, which adds or removes one host (M4). */
inline decide() {
	deciders = deciders | BIT(h);
	high_water[latest + 1] = MAX(high_water[latest + 1], promised[h]);
	if
	:: MAJORITY(deciders, latest) ->
		pick_host(o);
		voters[latest + 1] = voters[latest] ^ BIT(o);
		latest++; deciders = 0;
		for (o : 0 .. HOSTS - 1) { sources[o] = 0 }
		printf("version %d has the voters %d\n", latest, voters[latest])
	:: else
	fi
}

inline learn() {
	named[h] = latest;
#ifndef WITHOUT_HIGH_WATER
	promised[h] = MAX(promised[h], high_water[latest]) /* R42 */
#endif
}

/* The ceiling covers every promise (R41). A higher mark would only cause more refusals. */
inline crash() {
	record[h] = synced[h];
#ifdef WITHOUT_CEILING
	promised[h] = 0;
#endif
	printf("host %d crashes\n", h)
}

#define IS_VOTER    (voters[named[h]] & BIT(h))
#define MAY_ADVANCE (IS_VOTER && named[h] == latest && latest < VERSIONS)

active proctype cluster() {
	voters[1] = BIT(FOUNDERS) - 1;
	do
	:: atomic {
		pick_host(h);
		pick_ballot();
		if
		:: IS_VOTER && phase[b] == READING && b > promised[h] && b > record[h] && COUNTS -> promise()
		:: IS_VOTER && phase[b] != READING && MAY_STORE -> store()
		:: b == 1 && named[h] < latest -> learn()
		:: b == 1 && MAY_ADVANCE && !HAS_COPIED -> copy()
		:: b == 1 && MAY_ADVANCE && HAS_COPIED -> decide()
#ifdef CRASHES
		:: b == 1 -> crash()
#endif
		:: else
		fi;
		b = 0; h = 0; o = 0
	}
	od
}
