package geo

import (
	"cmp"
	_ "embed" // For the round trips between regions.
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limits of a layout. The time that a measurement takes grows with the fourth power of its size.
const (
	minSites     = 2
	maxSites     = 31
	maxRoundTrip = 5 * time.Second
)

// inRegion is the round trip between two members in the same region.
const inRegion = time.Millisecond

//go:embed aws.txt
var awsMatrix string

// A Layout places one member at each of several sites.
type Layout struct {
	// Name is the title of the layout in reports.
	Name string
	// Sites are the names of the members. As in a real cluster, their alphabetical order
	// determines the quorum trees.
	Sites []string
	// RoundTrips[i][j] is the round-trip time between Sites[i] and Sites[j].
	RoundTrips [][]time.Duration
}

// Layouts returns six typical layouts of AWS regions, from three to fifteen sites.
func Layouts() []Layout {
	all := aws()
	return []Layout{
		all.subset("2 EU + Singapore", "ap-southeast-1", "eu-central-1", "eu-west-2"),
		all.subset("EU + 2 US", "eu-west-1", "us-east-1", "us-west-2"),
		all.subset("2 EU, 2 US, Asia", "ap-southeast-1", "eu-central-1", "eu-west-1", "us-east-1", "us-west-2"),
		all.subset("3 EU, US, Asia", "ap-southeast-1", "eu-central-1", "eu-west-1", "eu-west-2", "us-east-1"),
		all.subset("7 sites",
			"ap-northeast-1", "ap-southeast-1", "eu-central-1", "eu-west-1", "sa-east-1", "us-east-1", "us-west-2"),
		all,
	}
}

// aws returns the layout with a member in each known region.
func aws() Layout {
	all, err := ParseLayout("15 sites", awsMatrix)
	if err != nil {
		panic(err) // The matrix is a constant.
	}
	return all
}

// Regions returns the layout with a member in each of the named AWS regions. A region may be named
// several times. The error for an unknown region lists the known ones.
func Regions(regions ...string) (Layout, error) {
	all := aws()
	for _, region := range regions {
		if !slices.Contains(all.Sites, region) {
			return Layout{}, fmt.Errorf("unknown region %q: choose from %s, or pass your own round trips to --matrix",
				region, strings.Join(all.Sites, " "))
		}
	}
	return all.subset(fmt.Sprintf("%d sites", len(regions)), regions...), checkSize(len(regions))
}

// subset returns the layout with a member at each of the given sites of l.
func (l Layout) subset(name string, sites ...string) Layout {
	sub := Layout{Name: name}
	seen := make(map[string]int)
	for i, from := range sites {
		row := make([]time.Duration, len(sites))
		for j, to := range sites {
			if i != j {
				row[j] = max(inRegion, l.RoundTrips[slices.Index(l.Sites, from)][slices.Index(l.Sites, to)])
			}
		}
		seen[from]++
		if seen[from] > 1 {
			from += fmt.Sprintf("/%d", seen[from])
		}
		sub.Sites = append(sub.Sites, from)
		sub.RoundTrips = append(sub.RoundTrips, row)
	}
	return sub
}

// ParseLayout reads a matrix of round trips. Each line has the name of a site, followed by its
// round trips in milliseconds to all sites in the order of the lines. Empty lines and lines that
// start with # are ignored. If the two directions differ, their mean counts.
func ParseLayout(name, matrix string) (Layout, error) {
	l := Layout{Name: name}
	for line := range strings.Lines(matrix) {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if slices.Contains(l.Sites, fields[0]) {
			return Layout{}, fmt.Errorf("site %q has two lines: give each member its own name", fields[0])
		}
		row, err := parseRoundTrips(fields[1:])
		if err != nil {
			return Layout{}, fmt.Errorf("site %q: %w", fields[0], err)
		}
		l.Sites = append(l.Sites, fields[0])
		l.RoundTrips = append(l.RoundTrips, row)
	}
	for i, row := range l.RoundTrips {
		if len(row) != len(l.Sites) || row[i] != 0 {
			return Layout{}, fmt.Errorf("site %q needs %d round trips, one for each line, with 0 in position %d",
				l.Sites[i], len(l.Sites), i+1)
		}
		for j := range i {
			row[j] = (row[j] + l.RoundTrips[j][i]) / 2
			l.RoundTrips[j][i] = row[j]
		}
	}
	return l, checkSize(len(l.Sites))
}

func parseRoundTrips(fields []string) ([]time.Duration, error) {
	row := make([]time.Duration, len(fields))
	for i, field := range fields {
		ms, err := strconv.ParseFloat(field, 64)
		inRange := ms >= 0 && ms <= float64(maxRoundTrip.Milliseconds()) // NaN is not in range.
		if err != nil || !inRange {
			return nil, fmt.Errorf("%q is not a round trip: write milliseconds from 0 to %d",
				field, maxRoundTrip.Milliseconds())
		}
		row[i] = time.Duration(ms * float64(time.Millisecond))
	}
	return row, nil
}

func checkSize(sites int) error {
	if sites < minSites || sites > maxSites {
		return fmt.Errorf("a layout needs %d to %d sites, but this one has %d", minSites, maxSites, sites)
	}
	return nil
}

// sorted returns the layout with its sites in the order of the members of a quorum tree.
func (l Layout) sorted() Layout {
	order := indexes(len(l.Sites))
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(l.Sites[a], l.Sites[b]) })
	s := Layout{Name: l.Name}
	for _, i := range order {
		var row []time.Duration
		for _, j := range order {
			row = append(row, l.RoundTrips[i][j])
		}
		s.Sites = append(s.Sites, l.Sites[i])
		s.RoundTrips = append(s.RoundTrips, row)
	}
	return s
}

// nearest returns the other site that is nearest to the given one.
func (l Layout) nearest(site int) int {
	row := l.RoundTrips[site]
	return slices.MinFunc(without(indexes(len(row)), site), func(a, b int) int { return cmp.Compare(row[a], row[b]) })
}

// indexes returns the numbers from 0 to n-1.
func indexes(n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = i
	}
	return all
}

// without returns a copy of sites that omits one site.
func without(sites []int, site int) []int {
	return slices.DeleteFunc(slices.Clone(sites), func(s int) bool { return s == site })
}
