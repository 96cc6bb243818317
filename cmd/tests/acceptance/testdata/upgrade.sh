# shellcheck shell=bash disable=SC2016 # The hosts expand the variables in single quotes.
# Upgrades three hosts from a release and rolls them back, with the default addresses and settings.
# The agents and their callers run as the users that the Debian package expects.
#
# cmd/tests/docs/testdata/machines.sh runs this script. ROOT is the repository, RELEASE has the source
# and the programs of the release. CURRENT is the program of this commit, and CALLER is its Go caller.
set -eEuo pipefail
trap 'echo "FAIL line $LINENO: $BASH_COMMAND" && tail -n 6 ./*.log' ERR
# shellcheck source=.ci/assertions.sh
. "$ROOT/.ci/assertions.sh"
hosts=(h1 h2 h3) voters=h1.example.net,h2.example.net,h3.example.net
ttl=15 # The default, in seconds.
declare -A agents callers

# on HOST COMMAND... runs a command as root, and as_user runs it as a user who may use locks.
on() {
	nsenter --target "$(<"$MACHINES/$1.pid")" --mount --net --uts -- \
		env --chdir=/run/work PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin PYTHONPATH=/run/release/python "${@:2}"
}
as_user() { on "$1" setpriv --reuid 7002 --regid 7002 --groups 7001 "${@:2}"; }

prepare() {
	nsenter --target "$(<"$MACHINES/$1.pid")" --mount -- bash -euc 'mkdir -p /run/{bin,{release,new}/python}
		cp "$RELEASE"/bin/* /run/release && cp "$CALLER" /run/new/caller && cp "$CURRENT" /run/current
		copy_libraries() { cp -r "$1/dmutex/contrib/python/src/dmutex" "$2/python" && cp -r "$1/dmutex/contrib/node/"{src,package.json} "$2"; }
		copy_libraries "$RELEASE" /run/release && copy_libraries "$ROOT" /run/new
		chmod -R a+rX /run/{release,new,current}
		touch /run/bin/node && mount --bind "$(command -v node)" /run/bin/node
		install -d -m 777 /run/work
		install -d -o 7000 -g 7001 /run/dmutex /var/lib/dmutex
		chgrp 7000 /etc/dmutex && install -g 7000 -m 640 "$0/keys/member/secret" /etc/dmutex' "$PWD"
	on "$1" sh -c "printf '%s\n' 'keys = \"/etc/dmutex\"' 'peers = [\"${voters//,/\", \"}\"]' >/etc/dmutex/agent.toml"
}

# install_on HOST PROGRAM replaces the program and restarts the agent, as the package does.
install_on() {
	on "$1" ln -sf "$2" /run/bin/dmutex
	if [ -n "${agents[$1]-}" ]; then
		on "$1" sh -c 'kill -TERM "$(cat agent.pid)"'
		wait "${agents[$1]}"
	fi
	on "$1" sh -c 'echo $$ >agent.pid && STATE_DIRECTORY=/var/lib/dmutex exec \
		setpriv --reuid 7000 --regid 7001 --groups 7000 dmutex agent --config /etc/dmutex/agent.toml' 2>>"$1.log" &
	agents[$1]=$!
}

# call NAME HOST COMMAND... starts a caller, which must succeed in the end.
call() {
	as_user "${@:2}" &>"$1.log" </dev/null &
	callers[$1]=$!
}

# A command that runs work notes its start, and then runs until the file done exists.
work=(sh -c 'echo "$DMUTEX_LOCK" >>started; until [ -e done ]; do sleep 0.2; done')

# start_callers PREFIX HOST starts the holders of each kind on a host, and their waiters on h3.
start_callers() {
	call "$1-job" "$2" dmutex lock "$1-job" --once ever -- "${work[@]}"
	call "$1-leader" "$2" dmutex lock "$1-leader" --stop-signal TERM --health-cmd true -- "${work[@]}"
	for lock in job leader; do within says "$1-$lock" on "$2" cat started; done
	# This caller skips the job if its run was recorded.
	call "$1-retry" h3 dmutex lock "$1-job" --once ever -- false
	call "$1-standby" h3 dmutex lock "$1-leader" -- "${work[@]}"
}

# start_libraries VERSION starts a holder of each library, from the directory /run/VERSION.
start_libraries() {
	call "$1-python" h1 env PYTHONPATH="/run/$1/python" python3 -c 'import dmutex, os, sys, time
with dmutex.lock(sys.argv[1]) as lease:
    print("locked", flush=True)
    while not os.path.exists("done"): lease.check(); time.sleep(0.2)' "$1-python"
	call "$1-node" h1 node --input-type=module -e 'const { lock } = await import(`/run/${process.argv[1]}/src/index.ts`);
await lock(`${process.argv[1]}-node`, async ({ signal }) => {
  console.log("locked");
  while (!fs.existsSync("done")) await timers.promises.setTimeout(200, null, { signal });
});' "$1"
	call "$1-go" h2 sh -c 'until [ -e done ]; do sleep 0.2; done | "/run/$0/caller" "$0-go"' "$1"
	for library in python node go; do within says locked cat "$1-$library.log"; done
}

# use_release NAME shows that new calls of the released programs and libraries work.
use_release() {
	local dmutex=(as_user h1 /run/release/dmutex)
	says ran "${dmutex[@]}" lock "$1" --once daily -- sh -c '/run/release/dmutex value "$DMUTEX_LOCK" --set saved && echo ran'
	says '' "${dmutex[@]}" lock "$1" --once daily --try -- false
	is saved "${dmutex[@]}" value "$1"
	for list in values jobs; do says "$1" "${dmutex[@]}" $list; done
	says old-leader "${dmutex[@]}" locks
	says 'All 3 members are up' "${dmutex[@]}" members
	is "True False b'1'" as_user h2 python3 -c 'import dmutex, sys
name = "python-" + sys.argv[1]
print(*[dmutex.once(name, "daily", lambda lease: lease.set("1")) for _ in range(2)], dmutex.peek(name))' "$1"
	says value_secret as_user h3 curl -fsS --unix-socket /run/dmutex/api.sock --json '{}' "http://localhost/v1/locks/curl-$1/acquire"
	for probe in h3:readyz h1:leaderz?lock=old-leader; do on "${probe%:*}" curl -fsSo /dev/null "127.0.0.1:7980/${probe#*:}"; done
}

# roll PROGRAM installs a program on one host after the other, as OPERATING.md says.
roll() {
	for host in "${hosts[@]}"; do
		says 'may stop' on "$host" dmutex members --ok-to-stop --wait 1m
		install_on "$host" "$1"
		says '' on "$host" dmutex members --wait-for "$voters" --wait 1m
	done
	says "last start of ${voters//,/, }: a clean restart" on h1 dmutex members
}

# expect_undisturbed waits until each lease has needed a renewal. No caller may have ended by then.
expect_undisturbed() {
	sleep $ttl
	for name in "${!callers[@]}"; do kill -0 "${callers[$name]}" || { echo "$name has ended"; return 1; }; done
	on h3 test ! -e started
}

"$RELEASE/bin/dmutex" keygen --keys keys >/dev/null
for host in "${hosts[@]}"; do
	prepare "$host"
	install_on "$host" /run/release/dmutex
done
within says 'the cluster' on h1 dmutex init
start_callers old h1
start_libraries release

echo '== the upgrade'
roll /run/current
start_callers new h2
start_libraries new
expect_undisturbed
use_release upgraded
says 'is paused' as_user h1 dmutex jobs --pause paused
says 'not found' as_user h1 sh -c 'dmutex lock missed --once "daily Asia/Tokyo" -- missing; [ $? = 127 ]'
says 'missed was not started' on h2 dmutex jobs

echo '== the rollback'
roll /run/release/dmutex
expect_undisturbed
use_release rolled-back
says ran as_user h1 /run/current lock late --once daily -- echo ran
is saved on h3 dmutex value upgraded
is '' on h3 sh -c '{ dmutex jobs; dmutex values; } | sed -En "/paused|missed/p"'
for job in paused missed; do is ran as_user h2 dmutex lock $job --once 'daily America/New_York' --attempts 1 -- echo ran; done
says 'upgrade it' on h1 sh -c '/run/current drain; [ $? = 64 ]'

echo '== all callers finish'
for host in "${hosts[@]}"; do on "$host" touch 'done'; done
for name in "${!callers[@]}"; do wait "${callers[$name]}"; done
is 'new-leader old-leader' on h3 sh -c 'sort started | xargs'
