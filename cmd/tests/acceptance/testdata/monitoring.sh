# Follows docs/operating/METRICS.md on the machines of ../../docs/testdata/machines.sh, while a leader runs on
# h1 and standbys wait on h2 and h3. No caller has a token.

await() { # WHAT COMMAND...
	local end=$((SECONDS + 30))
	until "${@:2}" >/dev/null 2>&1; do
		if ((SECONDS > end)); then echo "FAIL $1" && tail -n 20 ./*.log && exit 1; fi
		sleep 0.05
	done
	echo "ok   $1"
}
code() { curl -s -o /dev/null -w '%{http_code}' "http://$1" || true; }
answers() { [ "$(code "$1")" = "$2" ]; }
shows() { ssh h2 dmutex locks billing --json | jq -e "$1"; }
campaign() { ssh "$1" "dmutex lock billing -- sh -c 'echo $1 >>$PWD/terms; exec sleep infinity'; echo $1 ended >>$PWD/terms" >"$1.log" 2>&1 & }
undisturbed() { shows '.waiting == 2 and .holders[0].host == "h1.example.net"' && [ "$(<terms)" = h1 ]; }

source "$GUIDE/start.sh" >start.log
campaign h1
await "h1 leads" test -s terms
campaign h2
campaign h3
await "two standbys wait" undisturbed
await "monitoring is off by default" answers h1:7990/healthz 000

# Another program has the port on h1.
ssh h1 "echo \$\$ >$PWD/other.pid; exec python3 -m http.server 7990" >other.log 2>&1 &
await "another program has the port" answers h1:7990/ 200
cat "$GUIDE/metrics.toml" >>agent.toml
source "$GUIDE/monitoring.sh" >steps.log 2>&1
await "the steps have ended at h1" answers h2:7990/healthz 000
await "the log of h1 names the cause" grep -q 'cannot serve metrics.*stop the process' "$MACHINES/h1.log"
ssh h1 systemctl restart dmutex-agent
await "the leader survives a restart without that port" undisturbed
kill "$(<other.pid)"
await "the port is free" answers h1:7990/ 000

await "h1 is ready" ssh h1 curl -fsS http://127.0.0.1:7980/readyz
source "$GUIDE/monitoring.sh"
for host in h1 h2 h3; do
	await "$host serves its metrics" answers $host:7990/metrics 200
	await "$host serves no call of the API" answers $host:7990/v1/status 404
	await "the API of $host is still private" answers $host:7980/healthz 000
	await "callers on $host need no token" ssh $host dmutex lock other -- true
done
await "h1 passes the check for the leader" answers 'h1:7990/leaderz?lock=billing' 200
await "h2 fails it" answers 'h2:7990/leaderz?lock=billing' 503
sleep 17 # At the default TTL, a lease that is no longer renewed has ended by then.
await "the leader and the standbys were never interrupted" undisturbed
