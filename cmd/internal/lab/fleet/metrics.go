package fleet

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// Metric returns the sum of an agent's series whose names, with their labels, match.
func (f *Fleet) Metric(ctx context.Context, name string, matches func(series string) bool) (int, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+f.net.api(name)+"/metrics", http.NoBody)
	if err != nil {
		return 0, err
	}
	if token := f.cfg.APIToken; token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := f.HTTP(name).Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("metrics of %s: %s", name, response.Status)
	}
	var sum float64
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		series, text, _ := strings.Cut(lines.Text(), " ")
		if value, err := strconv.ParseFloat(text, 64); err == nil && matches(series) {
			sum += value
		}
	}
	return int(sum), lines.Err()
}
