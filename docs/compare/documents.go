package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// These lines enclose the parts of a document that -update replaces.
const (
	beginResults  = "<!-- Begin of the results. Update them with: cd docs/compare && go run . -update -->\n"
	beginFaults   = "<!-- Begin of the results. Update them with: cd docs/compare && go run . -faults all -update -->\n"
	beginTraffic  = "<!-- Begin of the results. Update them with: cd docs/compare && go run . -traffic -update -->\n"
	beginStress   = "<!-- Begin of the results. Update them with: cd docs/compare && go run . -stress -update -->\n"
	beginCallers  = "<!-- Begin of the results. Update them with: cd docs/compare && go run . -callers -update -->\n"
	beginOverload = "<!-- Begin of the results. Update them with: " +
		"cd docs/compare && go run . -overload all -update -->\n"
	endResults = "<!-- End of the results. -->\n"
)

// updateDocuments writes the results of one run into all files that show them.
func updateDocuments(t *table, full string) error {
	return errors.Join(
		replaceResults("README.md", beginResults, full),
		replaceResults(filepath.Join(repository, "docs", "internals", "WHY-NOT-RAFT.md"), beginResults, againstRaft(t)),
		os.WriteFile("chart.svg", []byte(chart(t)), 0o644),
	)
}

// updateTrafficDocuments is updateDocuments for the table of traffic.
func updateTrafficDocuments(t *table, full string) error {
	return errors.Join(
		replaceResults("README.md", beginTraffic, full),
		replaceResults(filepath.Join(repository, "docs", "operating", "WAN.md"), beginTraffic, monthlyTraffic(t)),
	)
}

// againstRaft returns the table of WHY-NOT-RAFT.md.
func againstRaft(t *table) string {
	var rows []row
	for _, label := range []string{labelAcquire, labelHandoff, labelUpdate, labelCommand} {
		rows = append(rows, *t.find(fiveSites, label))
	}
	return markdownTable(fiveSites, rows, titleDmutex, titleEtcd, titleBestEtcd)
}

func replaceResults(path, begin, results string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	before, rest, _ := strings.Cut(string(text), begin)
	_, after, ok := strings.Cut(rest, endResults)
	if !ok {
		return fmt.Errorf("%s has no place for the results: add the lines %q and %q", path, begin, endResults)
	}
	return os.WriteFile(path, []byte(before+begin+"\n"+results+"\n"+endResults+after), 0o644)
}
