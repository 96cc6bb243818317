package period

import (
	"fmt"
	"strings"
	"testing"
)

func TestCaseOfAPeriodDoesNotMatter(t *testing.T) {
	for _, text := range []string{
		"daily", "ever", "@weekly", "15m", "1h30m", "1d", "monthly UTC", "hourly America/New_York", "daily US/Eastern",
		"daily Etc/UTC", "weekly America/Argentina/Buenos_Aires", "0 3 * jan mon-fri Europe/Berlin", "CRON_TZ=Asia/Tokyo @daily",
	} {
		for _, typed := range []string{strings.ToUpper(text), strings.ToLower(text), strings.ToUpper(text[:2]) + text[2:]} {
			p, err := Parse(typed)
			want, _ := Parse(text)
			if err != nil || !SameSchedule(p.Text(), text) || fmt.Sprint(p.zone) != fmt.Sprint(want.zone) {
				t.Errorf("%q is read as %q: %v", typed, p.Text(), err)
			}
		}
	}
}

func TestErrorQuotesTheWholePeriod(t *testing.T) {
	for _, text := range []string{
		"10 minutes", "rate(1 hour)", "0 3 * * * root", "0 0 3 * * *", "0 0 12 * * ? 2027", "*-*-* 6,18:00", "daily 03:00",
		"@every 1h", "CRON_TZ=UTC 0 0 * * 9", "daily UTC+05:30", "0 3 * * * Europe/Berln", "7m", "Fortnightly", "",
	} {
		_, err := Parse(text)
		if message := fmt.Sprint(err); !strings.HasPrefix(message, fmt.Sprintf("%q is not a period", text)) || !strings.HasSuffix(message, forms) {
			t.Errorf("%q: got %v", text, err)
		}
	}
}
