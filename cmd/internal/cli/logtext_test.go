package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/sirupsen/logrus"
)

func TestTextLogHasRFC3339Times(t *testing.T) {
	var out strings.Builder
	at := time.Date(2026, time.March, 4, 5, 6, 7, 80_000_000, time.FixedZone("", 3600))
	newLogger(&agentConfig{logLevel: logrus.InfoLevel, logFormat: "text"}, &out).WithTime(at).Info("hello")
	if want := `time="2026-03-04T05:06:07.080+01:00" `; !strings.HasPrefix(out.String(), want) {
		t.Errorf("got %q, want the prefix %q", out.String(), want)
	}
}
