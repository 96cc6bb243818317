/*
 * How members forget a record without a live value (V11, V12).
 *
 * There are four records. Ballot 1 has written a value (1) and is deleting it (2). A later writer
 * may store no value (3), and then stores a value (4). One purge forgets record 2 or 3.
 * The later writer and the purge have the ballots 2 and 3, in either order. Every Store and every
 * Forget may arrive at any later time, any number of times. The model has no leases and no clocks.
 *
 * Properties: no reader finds a value that is older than a finished write, and none misses a
 * finished value.
 *
 * Parameters: HOSTS, the number of FOUNDERS among them, and VERSIONS. WRITER adds the later writer,
 * CRASHES lets members crash, and CATCH_UP is the number of hosts that may copy at any time. Each
 * macro that begins with WITHOUT_ removes one rule. CLAIM_NEVER_EMPTY shows that all voters can
 * forget.
 */

#include "sets.pml"

/* These are always 0. Spin prints their names if an assertion fails. */
hidden byte value_returns, lost_write, all_forgotten;

#define MAX(a, b)      ((a) > (b) -> (a) : (b))
#define MAJORITY(s, v) (SIZE((s) & voters[v]) > SIZE(voters[v]) / 2)
#define HAS_VALUE(r)   ((r) == 1 || (r) == 4)
#define BALLOT(r)      ((r) == 0 -> 0 : ((r) <= 2 -> 1 : writer))
#define PURGER         (5 - writer)
#define IS_VOTER(h)    (voters[named[h]] & BIT(h))

/* The configurations. */
byte latest = 1;
byte voters[VERSIONS + 1], high_water[VERSIONS + 2], deciders;

/* The members. The log keeps a forgotten record until it is rewritten. */
byte named[HOSTS] = 1, promised[HOSTS], record[HOSTS], logged[HOSTS];
byte page[HOSTS], sources[HOSTS]; /* The Scan in progress: its newest record, and who has replied. */
byte copied;                      /* The voters that have completed the transfer of the latest version. */
byte newcomers;                   /* The hosts that have completed no Scan since they were no voters. */

/* The rounds. Each counts the replies that name one version (V1). */
#define DELETE 0
#define WRITE  1
#define PURGE  2
byte version[3], replied[3];

byte finished = 1; /* The latest finished write. */
byte writer = 2;   /* The ballot of the later writer. */
byte storing;      /* Its latest record, or 0 while it reads. */
byte found;        /* The newest record among its promises. */
bit skipped;       /* It has not written record 3. */
byte target;       /* The record of the purge. */
byte may_forget;   /* The voters to which Forget was sent. */

byte h, o, r; /* These belong to the current step. They are 0 between steps. */

#define COUNTS(round) (replied[round] == 0 || version[round] == named[h])

inline count(round) { version[round] = named[h]; replied[round] = replied[round] | BIT(h) }
inline end_round(round) { version[round] = 0; replied[round] = 0 }
inline keep(x) { record[h] = MAX(record[h], x); logged[h] = MAX(logged[h], record[h]) }
inline end_scan() { page[h] = 0; sources[h] = 0 }

inline check_read(x) {
	if
	:: HAS_VALUE(x) && x < finished -> printf("a reader finds record %d\n", x); assert(value_returns)
	:: x < finished && (finished == 4 || finished == 1 && !may_forget) -> assert(lost_write)
	:: else
	fi
}

/* Among at most four hosts, a smallest majority leaves out one voter at most, which is o. */
#define IS_PROBED(i) (i < HOSTS && i != o && named[i % HOSTS] == named[h] && IS_VOTER(i % HOSTS))
#define PROBED(i)    (IS_PROBED(i) -> record[i % HOSTS] : 0)

/* probe reads a majority that names the version of h, at one instant and without a promise. */
inline probe() {
	pick_host(o);
	if
	:: IS_PROBED(0) + IS_PROBED(1) + IS_PROBED(2) + IS_PROBED(3) > SIZE(voters[named[h]]) / 2 ->
		r = MAX(PROBED(0), PROBED(1)); r = MAX(r, PROBED(2)); r = MAX(r, PROBED(3));
		check_read(r)
	:: else
	fi
}

inline promise() {
	promised[h] = writer;
	found = MAX(found, record[h]);
	count(WRITE);
	printf("host %d promises ballot %d and reports record %d\n", h, writer, record[h]);
	if
	:: MAJORITY(replied[WRITE], version[WRITE]) ->
		check_read(found);
		if
		:: storing = 3
		:: storing = 4; skipped = 1
		fi;
		found = 0; end_round(WRITE)
	:: else
	fi
}

#ifdef WITHOUT_NEWCOMER_WAIT
#define TAKES_STORES true
#else
#define TAKES_STORES (!(newcomers & BIT(h)))
#endif

inline store() {
	if
	:: r = 1
	:: r = 2
	:: storing && !skipped -> r = 3
	:: storing == 4 -> r = 4
	fi;
	if
	:: BALLOT(r) >= promised[h] && BALLOT(r) >= BALLOT(record[h]) ->
		keep(r);
		printf("host %d stores record %d under version %d\n", h, r, named[h]);
		o = (r == 2 -> DELETE : WRITE);
		if
		:: r > finished && (r == 2 || r == storing) && COUNTS(o) ->
			count(o);
			if
			:: MAJORITY(replied[o], version[o]) ->
				printf("record %d is finished\n", r);
				finished = r; storing = (r == 3 -> 4 : storing); end_round(o); end_round(DELETE)
			:: else
			fi
		:: true /* The reply is lost. */
		fi
	:: else
	fi
}

#ifdef WITHOUT_ALL_VOTERS
#define IS_SEALED MAJORITY(replied[PURGE], version[PURGE])
#else
#define IS_SEALED (replied[PURGE] == voters[version[PURGE]])
#endif

#ifdef WITHOUT_FRESH_BALLOT /* The mark still rises, but a higher one is no obstacle. */
#define MAY_SEAL (!(replied[PURGE] & BIT(h)))
#else
#define MAY_SEAL (PURGER > promised[h] && PURGER > BALLOT(record[h]))
#endif

/* seal makes a voter promise the ballot of the purge, and store the deletion. */
inline seal() {
#ifndef WITHOUT_PROMISE
	promised[h] = MAX(promised[h], PURGER);
#endif
#if defined(WITHOUT_SYNC)
	record[h] = MAX(record[h], target);
#elif defined(WITHOUT_STORING) /* A voter without a record stays without one. */
	r = (record[h] -> target : 0); keep(r);
#else
	keep(target);
#endif
	printf("host %d seals record %d with ballot %d under version %d\n", h, target, PURGER, named[h]);
	if
	:: record[h] <= target && COUNTS(PURGE) && !may_forget ->
		count(PURGE);
		if
		:: IS_SEALED -> may_forget = voters[version[PURGE]]; end_round(PURGE)
		:: else
		fi
	:: else
	fi
}

#ifdef WITHOUT_SAME_RECORD
#define IS_TARGET (record[h] != 0)
#else
#define IS_TARGET (record[h] == target)
#endif

inline forget() {
	printf("host %d forgets record %d\n", h, record[h]);
	record[h] = 0;
#ifndef CRASHES
	logged[h] = 0;
#endif
#ifndef WITHOUT_NEW_SCAN
	end_scan();
#endif
#ifdef CLAIM_NEVER_EMPTY
	if
	:: latest == VERSIONS && record[0] + record[1] + record[2] == 0 -> assert(all_forgotten)
	:: else
	fi
#endif
}

#ifdef CATCH_UP
#define MAY_COPY (h >= HOSTS - CATCH_UP || latest > 1 && !(copied & BIT(h)))
#else
#define MAY_COPY (latest > 1 && !(copied & BIT(h)))
#endif

/* copy counts one ScanReply. The page is installed in a later step (V9). */
inline copy() {
	pick_host(o);
	if
	:: voters[latest] & BIT(o) && named[o] == latest && !(sources[h] & BIT(o)) ->
		page[h] = MAX(page[h], record[o]);
		sources[h] = sources[h] | BIT(o);
		sources[h] = (MAJORITY(sources[h], latest) -> voters[latest] : sources[h]); /* This merges equivalent states. */
#ifndef WITHOUT_NEWCOMER_MARKS
		promised[h] = (newcomers & BIT(h) -> MAX(promised[h], promised[o]) : promised[h]);
#endif
		printf("host %d gets record %d from host %d\n", h, record[o], o)
	:: else
	fi
}

inline install() {
	printf("host %d installs record %d\n", h, page[h]);
	keep(page[h]); end_scan();
	copied = (latest > 1 -> copied | BIT(h) : 0); newcomers = newcomers & ~BIT(h)
}

/* decide lets a voter agree to the next version. A learner has written the present one (M4, M5). */
inline decide() {
	deciders = deciders | BIT(h);
	high_water[latest + 1] = MAX(high_water[latest + 1], promised[h]);
	if
	:: MAJORITY(deciders, latest) ->
		pick_host(o);
		if
		:: voters[latest] != BIT(o) && (voters[latest] & BIT(o) || named[o] == latest) ->
			voters[latest + 1] = voters[latest] ^ BIT(o);
			high_water[latest] = 0; latest++; deciders = 0; copied = 0;
			for (h : 0 .. HOSTS - 1) { end_scan() }
			printf("version %d has the voters %d\n", latest, voters[latest])
		:: else
		fi
	:: else
	fi
}

inline learn() {
	named[h] = latest;
	promised[h] = MAX(promised[h], high_water[latest]); /* R42 */
	if
	:: !IS_VOTER(h) ->
#ifndef WITHOUT_EMPTY_LEARNER
		record[h] = 0; logged[h] = 0;
#endif
		newcomers = newcomers | BIT(h)
	:: else
	fi;
	printf("host %d learns version %d\n", h, latest)
}

#define IS_CURRENT (IS_VOTER(h) && named[h] == latest)

active proctype cluster() {
	atomic {
		voters[1] = BIT(FOUNDERS) - 1;
		newcomers = BIT(HOSTS) - 1 - voters[1];
		for (h : 0 .. FOUNDERS / 2) { promised[h] = 1; keep(1) }
#ifdef WRITER
		select(writer : 2 .. 3);
#endif
		h = 0
	}
	do
	:: atomic {
		pick_host(h);
		if
		:: IS_VOTER(h) -> probe()
		:: IS_VOTER(h) && TAKES_STORES -> store()
#ifdef WRITER
		:: IS_VOTER(h) && !storing && writer > promised[h] && COUNTS(WRITE) -> promise()
#endif
		:: IS_VOTER(h) && !target && record[h] && !HAS_VALUE(record[h]) && PURGER > BALLOT(record[h]) -> target = record[h]
		:: IS_VOTER(h) && target && MAY_SEAL -> seal()
		:: may_forget & BIT(h) && IS_TARGET -> forget()
		:: IS_CURRENT && MAY_COPY && !MAJORITY(sources[h], latest) -> copy()
		:: IS_CURRENT && MAJORITY(sources[h], latest) -> install()
		:: IS_CURRENT && latest < VERSIONS && (latest == 1 || copied & BIT(h)) -> decide()
		:: named[h] < latest -> learn()
#ifdef CRASHES
		:: record[h] = logged[h]; end_scan(); printf("host %d crashes\n", h)
		:: logged[h] = record[h] /* The log is rewritten. */
#endif
		:: else
		fi;
		h = 0; o = 0; r = 0
	}
	od
}
