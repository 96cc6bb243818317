# Follows the HAProxy section of docs/recipes/LEADER.md with callers that list all agents, on the machines of
# ../../docs/testdata/machines.sh. HAProxy checks with its default method, OPTIONS.

await() { # WHAT COMMAND...
	local began=${EPOCHREALTIME/./} end=$((SECONDS + 30))
	until "${@:2}" >/dev/null 2>&1; do
		if ((SECONDS > end)); then echo "FAIL $1" && tail -n 20 ./*.log && exit 1; fi
		sleep 0.05
	done
	echo "ok   $1 after $(((${EPOCHREALTIME/./} - began) / 1000)) ms"
}
# The address of h3 is a secondary one, so its callers connect to it from another address.
on() { ssh "$1" "export DMUTEX_API=http://h1:7980,http://h2:7980,http://10.0.0.33:7980 DMUTEX_API_TOKEN_FILE=/etc/dmutex/api.token; ${*:2}"; }
campaign() { on "$1" "cd $PWD/$1; ${2-} source $GUIDE/leader.sh" >>"$1.leader.log" 2>&1 & }
serves() { for _ in 1 2 3 4 5 6; do [ "$(curl -fsS --max-time 1 http://127.0.0.1/name)" = "$1" ] || return 1; done; }
health() { curl -s -o /dev/null -w '%{http_code}' "http://$1:7990/leaderz?lock=billing"; }
leads_alone() { local host; for host in h1 h2 h3; do [ "$(health $host)" = "$([ $host = "$1" ] && echo 200 || echo 503)" ] || return 1; done; }
shows() { on h2 dmutex locks billing --json | jq -e "$1"; }
stop_leader() { kill "$(pgrep -f "^dmutex lock billing .*$1.example.net")"; }
jobs_are() { on h2 dmutex locks job/ --json | jq -e "[.locks[].holders[]] | $1"; }

source "$GUIDE/start.sh" >start.log
dmutex keygen --out api.token >>start.log
cat "$GUIDE/monitoring.toml" - >>agent.toml <<'END'
api            = "/run/dmutex/api.sock,0.0.0.0:7980"
api-token-file = "/etc/dmutex/api.token"
END
ssh h3 ip addr add 10.0.0.33/24 dev eth0
scp api.token h4:/etc/dmutex/
for host in h1 h2 h3; do
	scp api.token agent.toml $host:/etc/dmutex/
	ssh $host systemctl restart dmutex-agent
	mkdir $host && echo $host >$host/name
done
sed -E 's/httpchk [A-Z]+ /httpchk OPTIONS /' "$GUIDE/haproxy.cfg" >haproxy.cfg
haproxy -db -f haproxy.cfg >haproxy.log 2>&1 &

# A caller bypasses a local agent that is not ready, and /leaderz would not find its lease.
for host in h1 h2 h3; do await "the agent of $host is ready" curl -fsS http://$host:7990/readyz; done
for host in h3 h2; do
	campaign $host
	await "HAProxy finds the leader on $host" serves $host
	await "only $host passes the health check" leads_alone $host
	stop_leader $host
done

ssh h1 systemctl stop dmutex-agent
campaign h1 DMUTEX_API=http://h2:7980,http://h1:7980
await "h1 leads through a remote agent" shows '.holders[0] | .host == "h1.example.net" and .node != .host'
ssh h1 systemctl start dmutex-agent
await "the agent of h1 is back" curl -fsS http://h1:7990/readyz
await "no host passes the health check, because the lease is from another agent" leads_alone none

rm api.token && dmutex keygen --out api.token >>start.log
for host in h1 h2 h3 h4; do scp api.token $host:/etc/dmutex/; done
for host in h1 h2 h3; do ssh $host systemctl restart dmutex-agent; done
sleep 17 # At the default TTL, a lease that is no longer renewed has ended by then.
await "h1 still leads after a new token and a restart of all agents" shows '.holders[0].host == "h1.example.net"'

ssh h3 systemctl stop dmutex-agent
campaign h3
await "h3 waits at a remote agent" shows '.waiters[0] | .host == "h3.example.net" and .node != .host'
ssh h3 systemctl start dmutex-agent
await "the standby returns to its own agent" shows '[.waiters[].node] == ["h3.example.net"]'
stop_leader h1
await "HAProxy finds h3" serves h3

for i in {1..24}; do on h4 "dmutex lock job/$i -- sleep infinity" >>jobs.log 2>&1 & done
await "the callers on h4 hold their locks" jobs_are 'length == 24'
await "they have spread over the agents" jobs_are 'map(.node) | unique | length >= 2'
others=$(on h2 dmutex locks job/ --json | jq '[.locks[].holders[] | select(.node != "h1.example.net")] | length')
ip link set port1 down
sleep 17 # The leases of h1 have ended by then.
await "$others of 24 callers survive the loss of h1" jobs_are "length == $others"
