/*
 * Definitions that the models share.
 *
 * A set of hosts is a bit mask. Each host is wiped at most once, so a host has at most two state
 * directories: its first one, and a new one. A set of directories is therefore a pair of masks: the
 * hosts, and those among them whose new directory is meant.
 */

#if HOSTS > 7
#error "SIZE and pick_host support at most 7 hosts"
#endif

#define BIT(h)  (1 << (h))
#define SIZE(s) (((s)&1) + ((s)>>1&1) + ((s)>>2&1) + ((s)>>3&1) + ((s)>>4&1) + ((s)>>5&1) + ((s)>>6&1))

/* The hosts at which two sets of directories have the same directory. */
#define COMMON(hosts1, new1, hosts2, new2) ((hosts1) & (hosts2) & ~((new1) ^ (new2)))

byte wiped; /* The hosts that now run with their new directory. */

/* pick_host sets h to any host. */
inline pick_host(h) {
	if
	:: h = 0
	:: h = 1
	:: h = 2
	:: HOSTS > 3 -> h = 3
	:: HOSTS > 4 -> h = 4
	:: HOSTS > 5 -> h = 5
	:: HOSTS > 6 -> h = 6
	fi
}
