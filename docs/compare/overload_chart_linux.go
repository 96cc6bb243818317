package main

import (
	"fmt"
	"math"
	"strings"
)

// A curve is the behavior of one system under rising load.
type curve struct {
	title    string
	quota    int     // The percentage of a core that each server has had.
	capacity float64 // The locks per second of callers that each wait for their previous call.
	points   []point
}

// A point is the result of one load.
type point struct {
	load    float64 // The offered calls, as a multiple of the capacity.
	goodput float64 // The calls per second that have acquired their lock in time.
	lost    int     // The number of leaders that have lost their lock.
}

// loads returns the multiples of the capacity that are offered.
func loads() []float64 { return []float64{0.5, 1, 2, 5, 10} }

// medianCurve combines the rounds of one system. It takes the median of each rate, and the maximum
// of the lost leaders, so that a loss in any round fails the check.
func medianCurve(rounds []curve) curve {
	combined := curve{title: rounds[0].title, quota: rounds[0].quota}
	var capacities []float64
	for _, c := range rounds {
		capacities = append(capacities, c.capacity)
	}
	combined.capacity = median(capacities)
	for i, load := range loads() {
		var goodputs []float64
		var lost int
		for _, c := range rounds {
			goodputs = append(goodputs, c.points[i].goodput)
			lost = max(lost, c.points[i].lost)
		}
		combined.points = append(combined.points, point{load: load, goodput: median(goodputs), lost: lost})
	}
	return combined
}

// peak returns the highest rate that the system has achieved.
func (c curve) peak() float64 {
	peak := c.capacity
	for _, p := range c.points {
		peak = max(peak, p.goodput)
	}
	return peak
}

// describe returns the goodput of a point as a share of the peak, and its lost leaders.
func (c curve) describe(p point) string {
	text := fmt.Sprintf("%.0f %%", 100*p.goodput/c.peak())
	if p.lost > 0 {
		text += fmt.Sprintf(", **%d lost**", p.lost)
	}
	return text
}

// row returns the curve as one line of the table.
func (c curve) row() string {
	var b strings.Builder
	fmt.Fprintf(&b, "| %s | %d %% | %s |", c.title, c.quota, showRate(c.peak()))
	for _, p := range c.points {
		fmt.Fprintf(&b, " %s |", c.describe(p))
	}
	return b.String() + "\n"
}

func overloadTable(curves []curve) string {
	var b strings.Builder
	b.WriteString("| system | CPU of a server | peak |")
	for _, load := range loads() {
		fmt.Fprintf(&b, " %g × |", load)
	}
	fmt.Fprintf(&b, "\n|---|%s\n", strings.Repeat("--:|", 2+len(loads())))
	for _, c := range curves {
		b.WriteString(c.row())
	}
	return b.String()
}

// The dimensions of one panel of the chart of overloads, in pixels.
const (
	plotLeft   = 46
	plotTop    = 44
	plotWidth  = 124
	plotHeight = 150
	plotGap    = 30
)

// overloadChart draws one panel for each system as SVG. The load has a logarithmic scale.
func overloadChart(curves []curve) string {
	var body strings.Builder
	for _, percent := range []int{0, 50, 100} {
		fmt.Fprintf(&body, `<text x="%d" y="%d" text-anchor="end">%d %%</text>`+"\n",
			plotLeft-8, plotTop+plotHeight*(100-percent)/100+4, percent)
	}
	for i, c := range curves {
		body.WriteString(c.panel(plotLeft + i*(plotWidth+plotGap)))
	}
	const caption = "Goodput as a share of the peak, against the offered load as a multiple of the capacity."
	const bottom = plotTop + plotHeight
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" `+
		`viewBox="0 0 %[1]d %[2]d" font-family="sans-serif" font-size="12" fill="%s">`+"\n"+
		`<title>%[4]s</title>`+"\n"+
		`%[5]s<text x="%[6]d" y="%[7]d">%[4]s Red numbers are lost leaders.</text>`+"\n</svg>\n",
		plotLeft+len(curves)*(plotWidth+plotGap), bottom+52, textColor, caption, body.String(), plotLeft, bottom+44)
}

// panel draws a curve with its axes.
func (c curve) panel(left int) string {
	const lossColor = "#e5484d"
	color := otherColor
	if strings.HasPrefix(c.title, titleDmutex) {
		color = dmutexColor
	}
	var b, line strings.Builder
	fmt.Fprintf(&b, `<text x="%d" y="16" font-weight="bold" fill="%s">%s</text>`+"\n", left, color, c.title)
	fmt.Fprintf(&b, `<path d="M%d %dv%dh%d" fill="none" stroke="%s"/>`+"\n",
		left, plotTop, plotHeight, plotWidth, textColor)
	lowest := c.points[0].load
	highest := c.points[len(c.points)-1].load
	for _, p := range c.points {
		x := float64(left) + plotWidth*math.Log(p.load/lowest)/math.Log(highest/lowest)
		y := plotTop + plotHeight*(1-p.goodput/c.peak())
		fmt.Fprintf(&line, "%.1f,%.1f ", x, y)
		fmt.Fprintf(&b, `<text x="%.1f" y="%d" text-anchor="middle">%g</text>`+"\n", x, plotTop+plotHeight+16, p.load)
		if p.lost > 0 {
			fmt.Fprintf(&b, `<text x="%.1f" y="%.1f" font-weight="bold" fill="%s">%d</text>`+"\n",
				x, y-8, lossColor, p.lost)
		}
	}
	fmt.Fprintf(&b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="3"/>`+"\n", line.String(), color)
	return b.String()
}
