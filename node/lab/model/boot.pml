/*
 * The founding of a cluster (M2).
 *
 * Property: two clusters never have a state directory in common, neither as a founder nor as a
 * later voter.
 *
 * A message may arrive at any later time. A Hello that says "I am empty" thus proves only that the
 * directory was empty once, which is true of every directory. The model therefore lets any set of
 * directories be proposed at any time. Two proposals are enough for a counterexample.
 *
 * Parameters: HOSTS, and the number of WIPES. Each macro that begins with WITHOUT_ removes one rule.
 */

#include "sets.pml"

/* These are always 0. Spin prints the name of the one whose assertion fails. */
hidden byte common_voter, two_clusters;

/* The following arrays are indexed by the cluster ID, which is 1 or 2. */
byte voters[3], new[3]; /* The directories of the voters. There are none before the proposal. */
byte written[3];        /* The voters that have written the cluster ID. */
bit committed[3];       /* Whether version 1 is committed. */

byte cluster_of[HOSTS]; /* The cluster ID in each host's current directory, or 0 if it is empty. */

byte c, h; /* The cluster and the host of the current step. They are 0 between steps. */

/* The hosts whose current directory is a voter of the cluster. */
#define SEATED(c) (voters[c] & ~(new[c] ^ wiped))

#ifdef WITHOUT_ALL_FOUNDERS
#define FOUNDERS_AGREE(c) (SIZE(written[c]) > SIZE(voters[c]) / 2)
#else
#define FOUNDERS_AGREE(c) (written[c] == voters[c])
#endif

#ifdef WITHOUT_LEARNER_WRITING
#define MAY_BE_ADDED(h, c) (cluster_of[h] == c || cluster_of[h] == 0)
#else
#define MAY_BE_ADDED(h, c) (cluster_of[h] == c)
#endif

/* propose chooses the founders. By symmetry, the first cluster needs only the lowest hosts. */
inline propose() {
	if
	:: c == 1 -> pick_host(h); voters[c] = BIT(h + 1) - 1
	:: c == 2 ->
		voters[c] = 1;
		do
		:: voters[c] < BIT(HOSTS) - 1 -> voters[c]++
		:: break
		od
	fi;
	new[c] = wiped & voters[c];
	printf("cluster %d is proposed with the founders %d\n", c, voters[c])
}

/* An empty founder writes the proposal (M2). An empty learner writes a committed one (M3). */
inline write() {
	pick_host(h);
	if
	:: cluster_of[h] == 0 && (SEATED(c) & BIT(h) || committed[c]) ->
		cluster_of[h] = c;
		written[c] = written[c] | (SEATED(c) & BIT(h));
		printf("host %d writes the ID of cluster %d\n", h, c)
	:: else
	fi
}

/* A learner becomes a voter only after it has written the configuration (M5). */
inline add_learner() {
	pick_host(h);
	if
	:: !(voters[c] & BIT(h)) && MAY_BE_ADDED(h, c) ->
		voters[c] = voters[c] | BIT(h);
		new[c] = new[c] | (wiped & BIT(h));
		printf("cluster %d adds host %d\n", c, h)
	:: else
	fi
}

inline wipe() {
	pick_host(h);
	if
	:: !(wiped & BIT(h)) -> wiped = wiped | BIT(h); cluster_of[h] = 0; printf("host %d is wiped\n", h)
	:: else
	fi
}

inline check() {
	if
	:: committed[1] && committed[2] ->
#ifdef CLAIM_ONE_CLUSTER
		/* This stronger claim is false: hosts that share no directory can found two clusters. */
		assert(two_clusters);
#endif
		if
		:: COMMON(voters[1], new[1], voters[2], new[2]) -> assert(common_voter)
		:: else
		fi
	:: else
	fi
}

active proctype world() {
	do
	:: atomic {
		if
		:: c = 1
		:: c = 2
		fi;
		if
		:: !voters[c] -> propose()
		:: voters[c] -> write()
		:: voters[c] && !committed[c] && FOUNDERS_AGREE(c) ->
			committed[c] = 1;
			printf("cluster %d commits version 1\n", c)
		:: committed[c] -> add_learner()
		:: SIZE(wiped) < WIPES -> wipe()
		fi;
		check();
		c = 0; h = 0
	}
	od
}
