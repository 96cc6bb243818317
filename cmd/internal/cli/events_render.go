package cli

import (
	"time"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// historyText renders the history with times from the agent's clock, in the local time zone.
func historyText(entries []wire.HistoryEntry) string {
	if len(entries) == 0 {
		return "nothing happened in the last hour\n"
	}
	var rows [][]string
	for _, e := range entries {
		rows = append(rows, []string{e.Time.Local().Format(time.TimeOnly), e.Text})
	}
	return console.Table(rows)
}
