# The steps of steps.go, with redis-rb.
require "redis"

holder, rival = ARGV.map { |host| Redis.new(host: host) }
def say(step, result) = puts("redis-rb #{step}: #{result.inspect}")
def release(client, value) = client.eval(ENV["RELEASE"], ["k"], [value])

say "lock", holder.set("k", "mine", nx: true, px: 2000)
say "lock while busy", rival.set("k", "other", nx: true, px: 2000)
say "release by another", release(rival, "other")
say "release", release(holder, "mine")
say "lock by the rival", rival.set("k", "other", nx: true, px: 300)
sleep 0.6
say "release after expiry", release(rival, "other")
