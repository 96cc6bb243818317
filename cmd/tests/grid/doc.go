// Package grid has only tests. They check admission control in virtual time, on a grid of links,
// deadlines, loads, kinds of calls, and ways of calling. Virtual time has no CPU, so the bandwidth
// of the links sets the capacity.
//
//   - At half of the capacity, admission must be invisible from the first call on. light_test.go
//     compares each row with the same load in a build without admission.
//   - Beyond the capacity, no lease may end, the goodput must stay near the peak, and calls must be
//     normal soon after the flood (flood_test.go).
//
// .ci/run runs a few rows. To run the whole grid and print its results, or to run one row:
//
//	.ci/long grid
//	go test -tags slow ./cmd/tests/grid -all -v -run 'Floods/x10_80ms_200ms_clean_locks_Connect'
package grid
