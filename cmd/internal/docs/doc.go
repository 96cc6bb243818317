// Package docs has no code: its tests run the commands of the repository's documents,
// compile their programs and check the files for systemd and Kubernetes.
//
// A block of shell says in its info string whether it is run, and where: "sh run" on a
// workstation from which the machines h1 to h6 are reached, "sh run on h1" on one of them,
// "sh run on all" on h1, h2 and h3 at the same time, or "sh skip: " and why not. The blocks of a document are
// one bash script. A line "# prints: TEXT" says what the output has after it has run,
// "# prints once: TEXT" that it has it once. Blocks of Go are whole programs, and are vetted.
// In HTTP.md, "sh calls" and "LANGUAGE client" run against an agent on this machine.
//
// testdata/machines.sh makes the machines out of namespaces of the kernel: networks, names and
// settings are their own, and what runs on them ends with the script.
package docs
