package main

import "testing"

func TestOverloadCheckUsesMediansButCountsEveryLoss(t *testing.T) {
	round := func(goodput float64, lost int) curve {
		c := curve{capacity: 100}
		for _, load := range loads() {
			c.points = append(c.points, point{load: load, goodput: goodput, lost: lost})
		}
		return c
	}
	good, slow, lossy := round(51, 0), round(49, 0), round(90, 1)
	for name, test := range map[string]struct {
		rounds []curve
		passes bool
	}{
		"one slow round":  {[]curve{slow, good, good}, true},
		"two slow rounds": {[]curve{good, slow, slow}, false},
		"one lost leader": {[]curve{good, lossy, good}, false},
	} {
		err := flooded{keepsPeak: 10, keepsLeaders: 10}.check(medianCurve(test.rounds))
		if (err == nil) != test.passes {
			t.Errorf("%s: got the error %v", name, err)
		}
	}
}
