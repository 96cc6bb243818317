/*
 * The expiry of one lock's value, and when members may forget its record (V6, V7).
 *
 * Property: a reader never finds a live value that is older than the latest finished write.
 *
 * Three members have fixed roles, and writers take turns, because values.pml checks concurrency.
 * Time is counted in units of G. Every reading of the clocks has the error, up to one unit, that is
 * worst for its purpose.
 *
 * Parameters: the number of WRITES, and the END of time. Each macro that begins with WITHOUT_
 * removes one rule.
 */

/* This is always 0. Spin prints its name if the assertion fails. */
hidden byte value_returns;

#define MAX(a, b) ((a) > (b) -> (a) : (b))

#ifdef WITHOUT_FULL_DELAY
#define DELAY 5
#else
#define DELAY 6
#endif

#define LATE (END + 1) /* An expiry that is far away. */

/* The records, by the order of their writes. Record 0 is none. An expiry of 0 means no value. */
byte expires[WRITES + 1], keep[WRITES + 1], secured[WRITES + 1];
byte writes, finished; /* The latest write, and the latest finished write. */
byte record[3];        /* The record of each member. */
byte now = 3;

byte h, found, goal; /* These belong to the current step. They are 0 between steps. */

/* The two times that the clocks of the members give, at their worst. */
#define REACHED (now + 1)
#define BOUND   (now - 1)

#ifdef WITHOUT_LATE_CLOCK_CHECK
#define IS_LIVE(r) (expires[r] > 0) /* A single clock may be behind by any amount. */
#else
#define IS_LIVE(r) (expires[r] > BOUND - 2)
#endif

#ifdef WITHOUT_KEEP
#define IS_OUTDATED(r) (expires[r] <= REACHED)
#else
#define IS_OUTDATED(r) (keep[r] <= REACHED - DELAY)
#endif

inline pick_member() {
	if
	:: h = 0
	:: h = 1
	:: h = 2
	fi
}

/* read takes the newest record of a majority. */
inline read() {
	pick_member();
	found = MAX(record[h], record[(h + 1) % 3]);
	printf("at %d a reader finds record %d\n", now, found);
	if
	:: found < finished && IS_LIVE(found) -> assert(value_returns)
	:: else
	fi
}

/* write deletes the value, or writes one with an early or a late expiry. It may fail. */
inline write() {
	if
	:: goal = 0
	:: goal = REACHED + 2
	:: goal = LATE
	fi;
	writes++;
	expires[writes] = goal;
	keep[writes] = MAX(keep[found], BOUND + 2);
#ifdef WITHOUT_SECURED
	secured[writes] = keep[found];
#else
	/* The writer may be the one that finished the previous write. */
	secured[writes] = (found == finished -> keep[found] : secured[found]);
#endif
	if
	:: goal > MAX(secured[writes], REACHED + 2) ->
		keep[writes] = goal;
#ifndef WITHOUT_EXTENSION
		expires[writes] = expires[found]
#endif
	:: else
	fi;
	pick_member();
	record[h] = writes;
	if
	:: record[(h + 1) % 3] = writes; finished = writes
	:: true
	fi;
	printf("record %d expires at %d and is kept until %d; the latest finished one is %d\n",
		writes, expires[writes], keep[writes], finished)
}

active proctype cluster() {
	do
	:: atomic {
		if
		:: now < END -> now++
		:: read()
		:: writes < WRITES -> read(); write()
		:: pick_member();
			if
			:: record[h] && IS_OUTDATED(record[h]) -> printf("at %d member %d forgets\n", now, h); record[h] = 0
			:: else
			fi
		fi;
		h = 0; found = 0; goal = 0
	}
	od
}
