# Follows docs/recipes/LEADER.md on the machines of ../../docs/testdata/machines.sh. The directory $GUIDE has
# the blocks of that guide, and the setup of docs/START.md.

# await repeats a command until it succeeds, and prints how long that took.
await() { # WHAT COMMAND...
	local began=${EPOCHREALTIME/./} end=$((SECONDS + 30))
	until "${@:2}" >/dev/null 2>&1; do
		if ((SECONDS > end)); then echo "FAIL $1" && tail -n 20 ./*.log && exit 1; fi
		sleep 0.05
	done
	echo "ok   $1 after $(((${EPOCHREALTIME/./} - began) / 1000)) ms"
}
on() { ssh "$1" "${*:2}"; }
served() { curl -fsS --max-time 1 http://127.0.0.1/name; }
serves() { for _ in 1 2 3 4 5 6; do [ "$(served)" = "$1" ] || return 1; done; } # HAProxy would rotate among several servers.
serves_other() { leader=$(served) && [ "$leader" != "$1" ] && serves "$leader"; }
follows() { [ "$(tail -n 1 "$1.follower.log")" = "$2.example.net:8080" ]; }
lists() { # MEMBER PREVIOUS NEXT
	[ "$(on "$1" dmutex events | grep -c -e "billing: the lease of $2.example.net" -e "billing.* was lost on $2" -e "billing is held by $3.example.net")" = 2 ]
}
health() { curl -s -o /dev/null -w '%{http_code}' "http://$1:7990/leaderz?lock=billing"; }
leads_alone() { for host in h1 h2 h3; do [ "$(health $host)" = "$([ $host = "$1" ] && echo 200 || echo 503)" ] || return 1; done; }
has_standbys() { on h1 dmutex locks billing --json | jq -e '.waiting == 2'; }

source "$GUIDE/start.sh" >start.log
cat "$GUIDE/monitoring.toml" >>agent.toml
for host in h1 h2 h3; do
	scp agent.toml $host:/etc/dmutex/
	ssh $host systemctl reload dmutex-agent
	mkdir $host && echo $host >$host/name
done
for host in h1 h2 h3; do
	on $host "cd $PWD/$host; source $GUIDE/leader.sh" >$host.leader.log 2>&1 &
	on $host "source $GUIDE/follower.sh" >$host.follower.log 2>&1 &
done
haproxy -db -f "$GUIDE/haproxy.cfg" >haproxy.log 2>&1 &

await "HAProxy finds a leader" serves_other nobody
first=$leader
await "two standbys wait" has_standbys
await "only the leader's agent passes the health check" leads_alone "$first"
for host in h1 h2 h3; do await "the follower on $host finds $first" follows $host "$first"; done

# The members record a lease only after it has lasted for two seconds.
has_announced() { for host in h1 h2 h3; do on $host dmutex events | grep "billing is held by $first.example.net" || return 1; done; }
await "the history of each member lists the leader" has_announced

ssh "$first" systemctl restart dmutex-agent
await "$first still serves after a restart of its agent" serves "$first"
await "its agent passes the health check again" leads_alone "$first"
await "its follower finds it again" follows "$first" "$first"

ip link set "port${first#h}" down
await "HAProxy finds the next leader after a partition of $first" serves_other "$first"
second=$leader
third=$(printf '%s\n' h1 h2 h3 | grep -v -e "$first" -e "$second")
for host in "$second" "$third"; do
	await "the follower on $host finds $second" follows "$host" "$second"
	await "the history of $host lists the failover once" lists "$host" "$first" "$second"
done
ip link set "port${first#h}" up
await "the follower on $first finds $second after the partition" follows "$first" "$second"
# The follower can learn of the leader from other members, before the leader has reached its agent.
await "the history of $first lists the failover after the partition" lists "$first" "$first" "$second"
await "only the new leader's agent passes the health check" leads_alone "$second"

kill "$(on "$second" dmutex locks billing --json | jq '.holders[0].pid')"
await "HAProxy finds $third after the service on $second has stopped" serves "$third"
await "the follower on $first finds $third" follows "$first" "$third"
await "the history of $first lists a failover between two other hosts" lists "$first" "$second" "$third"
on "$third" dmutex events | grep billing
