#!/usr/bin/env bash
# Writes the state directory DIR with the program of a release. Usage, as root:
#
#   unshare --fork --pid --mount-proc --net --uts --kill-child write.sh PROGRAM DIR
set -euo pipefail
hostname h1
ip link set lo up
DMUTEX_API=$(mktemp -d)/api.sock
export DMUTEX_API TZ=UTC
dmutex=$1

"$dmutex" agent --name n01 --peers n01=127.0.0.1 --insecure --state "$2" --ttl 3s &
agent=$!
until "$dmutex" init; do sleep 0.2; done
"$dmutex" value counter --set 1
"$dmutex" value counter --set 2
printf 'a\0\377\n' | "$dmutex" value 'teams/größe' --set -
"$dmutex" value turn --set h1 --for 1h
"$dmutex" value deleted --set gone
"$dmutex" value deleted --delete
"$dmutex" lock succeeded --once ever -- true
"$dmutex" lock failed --once daily --attempts 1 -- false || true
"$dmutex" lock forgotten --once ever -- true
"$dmutex" jobs --forget forgotten
"$dmutex" lock running --once '0 3 * * *' --label backup -- sleep 20 &
sleep 0.5
"$dmutex" lock running -- true &
"$dmutex" lock readers --shared -- sleep 20 &
"$dmutex" lock slots --limit 3 -- sleep 20 &
sleep 1
kill -TERM "$agent"
wait "$agent"
chmod -R a+rX "$2"
