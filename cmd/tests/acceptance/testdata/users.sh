# Runs one case on a machine with several users. The agent has the user, the groups and the directories that the
# Debian package gives it. Usage, in new mount, network and PID namespaces: users.sh CASE PROGRAM REPOSITORY
set -euo pipefail
ip link set lo up
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/{bin,python,work}
cp "$2" /run/bin/dmutex
cp -r "$3/dmutex/contrib/python/src/dmutex" "$3/.ci/testdata/squatter" /run/python/
chmod -R a+rX /run
mount -t tmpfs tmpfs /tmp
cd /run/work
export PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin PYTHONPATH=/run/python
socket=/run/dmutex/api.sock port=(--api 127.0.0.1:7980) group=7001

outsider=(setpriv --reuid 7003 --regid 7003 --clear-groups)
member=(setpriv --reuid 7002 --regid 7002 --groups $group)
python_lock=(python3 -c 'import dmutex
try:
    with dmutex.lock("python", timeout=5): print("Python holds it")
except dmutex.LockError as error: print(error.code, error)')

fail() { echo "FAIL $*" && tail -n 20 ./*.log && exit 1; }

# gives STATUS TEXT COMMAND... fails unless a command exits with that status and prints that text.
gives() {
	local out status=0
	out=$("${@:3}" 2>&1 </dev/null) || status=$?
	[[ $status == "$1" && $(tr -s ' \n' ' ' <<<"$out") == *"$2"* ]] || fail "${*:3}: got $status, want $1 and \"$2\" in: $out"
}

await() {
	local end=$((SECONDS + 60))
	until "$@" >/dev/null 2>&1; do
		((SECONDS < end)) || fail "$* never succeeds"
		sleep 0.05
	done
}

start() {
	(umask 077 && exec setpriv --reuid 7000 --regid $group --groups 7000 dmutex agent --name a --peers a=127.0.0.1 \
		--keys keys/member --state state --ttl 6s "$@") 2>>agent.log &
	agent=$!
}

stop() { kill -TERM $agent && wait $agent; }

found() {
	dmutex keygen --keys keys >/dev/null
	chgrp -R 7000 keys && chmod -R g+rX keys
	install -d -o 7000 -g $group state /run/dmutex
	start "$@"
	await dmutex init
}

# hold LOCK PREFIX... runs a job until finish is called.
hold() {
	"${@:2}" dmutex lock "$1" -- sh -c "touch /tmp/$1; until [ -e /tmp/done ]; do sleep 0.1; done; dmutex value $1 --set 1" &
	holders+=($!)
	await test -e "/tmp/$1"
}

finish() {
	touch /tmp/done
	for holder in "${holders[@]}"; do wait "$holder" || fail "a job has ended with the status $?"; done
}

case_outsider() {
	found
	hold service
	dmutex lock weekly --once weekly -- true
	for line in 'lock nightly --once daily -- true' 'unlock service --force --yes' 'value secret' 'jobs --forget weekly'; do
		read -r command args <<<"$line"
		gives 77 "the group $group" "${outsider[@]}" dmutex $command $args
		gives 77 'only shows the status' "${outsider[@]}" dmutex $command "${port[@]}" $args
	done
	gives 77 'may not open' "${outsider[@]}" unshare --map-root-user dmutex lock nightly -- true
	gives 0 "permission_denied this user may not open" "${outsider[@]}" "${python_lock[@]}"
	gives 0 service "${outsider[@]}" dmutex locks "${port[@]}"
	gives 66 'Permission denied' "${outsider[@]}" flock --nonblock state true
	gives 66 'Permission denied' "${outsider[@]}" flock --nonblock $socket.lock true
	gives 0 'the backup runs' dmutex lock nightly --once daily -- echo the backup runs
	finish
}

case_member() {
	found
	hold service
	gives 0 'Python holds it' "${member[@]}" "${python_lock[@]}"
	gives 0 '"secret"' "${member[@]}" curl -sS --unix-socket $socket http://localhost/v1/locks/curl/acquire -d '{}'
	for line in 'unlock service --force --yes --as root' 'unlock service'; do
		gives 77 'use sudo' "${member[@]}" dmutex $line
	done
	gives 1 'Permission denied' "${member[@]}" rm -f $socket
	gives 0 ran "${member[@]}" dmutex lock nightly --once daily -- echo ran
	gives 0 '' "${member[@]}" dmutex jobs --forget nightly
	await grep 'the job succeeded.* uid=7002' agent.log
	await grep 'is due again.* uid=7002' agent.log
	finish
}

case_squatter() {
	found
	hold service
	hold members "${member[@]}"
	"${outsider[@]}" python3 /run/python/squatter >squatter.log &
	squatter=$!
	stop
	await grep listening squatter.log
	local with_token=(env "DMUTEX_API_TOKEN=$(dmutex keygen)")
	gives 69 'no agent answers' "${with_token[@]}" dmutex lock service --try --api $socket,127.0.0.1:7980 -- true
	start
	gives 75 'is busy' "${with_token[@]}" dmutex lock service --wait 2s -- true
	gives 0 'another process listens on 127.0.0.1:7980' dmutex status
	! grep received squatter.log || fail 'a caller has used the port'
	kill $squatter
	await curl -fsS http://127.0.0.1:7980/v1/status
	finish

	echo 'Just after a boot, the directory of the socket is missing.'
	stop
	mv /run/dmutex /run/later
	"${outsider[@]}" dmutex agent --dev --api /tmp/dmutex-0/api.sock 2>impostor.log &
	await test -S /tmp/dmutex-0/api.sock
	gives 69 'could pose as the agent' dmutex lock service --wait 1s -- true
	gives 0 'could pose as the agent' "${python_lock[@]}"
	dmutex lock early --wait 1m -- true &
	early=$!
	mv /run/later /run/dmutex
	start
	wait $early || fail 'a caller that has started before the agent does not find it'
}

case_sandbox() {
	found
	hold container unshare --net --mount --pid --fork --mount-proc "${member[@]}"
	gives 0 ran unshare --net dmutex lock nightly -- echo ran
	gives 69 'mount /run/dmutex' unshare --mount sh -c 'cp /run/bin/dmutex /tmp/ && mount -t tmpfs -o mode=755 tmpfs /run && /tmp/dmutex status'
	stop
	start
	gives 75 'is busy' dmutex lock container --wait 2s -- true
	finish
	stop
	start "${port[@]}"
	await dmutex status "${port[@]}"
	gives 0 'every user of its machine can call it' dmutex status "${port[@]}"
	gives 69 'add this socket to its setting "api"' dmutex status
}

case_tokens() {
	dmutex keygen --out tokens --role lock --prefix billing/ >/dev/null
	install -o 7002 -m 600 tokens member.token && chown 7000 tokens
	found --api-token-file tokens
	hold service
	gives 64 'requires its API token' "${member[@]}" dmutex lock billing/x -- true
	gives 0 ran "${member[@]}" dmutex lock billing/x --api-token-file member.token -- echo ran
	gives 0 ran dmutex lock billing/x "${port[@]}" --api-token-file tokens -- echo ran
	gives 77 'needs the role' dmutex lock other --api-token-file tokens -- true
	stop
	start --api-token-file tokens
	gives 75 'is busy' dmutex lock service --wait 8s -- true
	finish
}

# "dmutex members" must agree with the log about each restart that ends the jobs.
case_unclean() {
	dmutex keygen --out tokens >/dev/null && chown 7000 tokens
	: >agent.toml
	found --config agent.toml
	echo "api-token-file = \"$PWD/tokens\"" >agent.toml
	stop
	start --config agent.toml
	export DMUTEX_API_TOKEN_FILE=tokens
	await dmutex members
	gives 0 'not a clean restart (it ended its leases because the setting "api-token-file" has changed)' dmutex members
	echo 'hunter2' >>agent.toml
	stop
	start --api-token-file tokens
	await dmutex members
	gives 0 'not a clean restart (it ended its leases because its new settings were invalid)' dmutex members
	gives 0 2 grep -c unclean_restart agent.log
	stop
	start --api-token-file tokens
	await dmutex members
	gives 0 'last start of a: a clean restart' dmutex members
}

case_dev() {
	for user in outsider member; do
		declare -n as=$user
		"${as[@]}" dmutex agent --dev 2>$user.log &
		hold $user "${as[@]}"
	done
	gives 7 '' "${member[@]}" curl -sS --unix-socket /tmp/dmutex-7003/api.sock http://localhost/v1/status
	gives 64 'is reserved' dmutex agent --dev --api $socket
	timeout 2 dmutex agent --dev 2>root.log || true
	[ ! -e /run/dmutex ] || fail '--dev has created the directory of the real agent'
	finish
	mkdir /run/dmutex
	gives 64 'is reserved' dmutex agent --dev
}

holders=()
"case_$1"
