package client

import "testing"

func TestDelegatedCallBacksOffWhileTheAgentIsOverloaded(t *testing.T) {
	read := func(sc *scriptedClient) {
		d := Delegation{Lock: "x", Agent: "http://" + addrA, TTLMS: 15000}
		_, err := d.Value(sc.ctx, Config{Dial: sc.dial})
		sc.returns(err)
	}
	play(t, []scenario{{"the delay doubles up to four seconds", one, read, `
		0-500/500 A GET x/value ... -> overloaded
		1500 A GET x/value ... -> overloaded
		3500-7500/4000 A GET x/value ... -> overloaded
		11500 A GET x/value ... -> forbidden
		11500 = forbidden`}})
}
