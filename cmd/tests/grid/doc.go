// Package grid has only tests. They check admission control in virtual time, on a grid of links,
// deadlines, loads, kinds of calls, and ways of calling. Virtual time has no CPU, so the bandwidth
// of the links sets the capacity.
//
// A row fails only if it breaks a promise of LIMITS.md. All other figures are printed.
//
//   - At half of the capacity, admission may cost 3 percentage points of the calls, from the first
//     call on. light_test.go compares each row that loses more calls than that with the same load in
//     a build without admission. On a random link, it takes the mean of several seeds.
//   - Beyond the capacity, no lease may end, half of the capacity must be served, and calls must be
//     normal within 10 s after the flood (flood_test.go).
//
// .ci/run runs a few rows. To run the whole grid and print its results, or to run one row:
//
//	.ci/long 'grid*'
//	go test -tags slow ./cmd/tests/grid -all -v -run 'Floods/x10_80ms_200ms_clean_locks_Connect'
package grid
